//go:build linux && integration

package main

import (
	"crypto/rand"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
)

const (
	leaseDuration  = 15 * time.Second // as in the Kubernetes control plane
	electionTrials = 9                // for each way of losing the leader
)

// measureElection runs many independent elections side by side. It observes them at rest and then removes each leader.
func measureElection(j *job, _ *store, lib *library) (sample, error) {
	var requests atomic.Int64
	elections := make([]*election, 2*electionTrials)
	for i := range elections {
		e := &election{name: "election-" + rand.Text(), elected: make(chan leader, j.Clients)}
		for range j.Clients {
			proxy, err := newAPIProxy(j.Addrs[0], &requests)
			if err != nil {
				return nil, err
			}
			lock, err := lib.open([]string{proxy.URL}, j.Clients)
			if err != nil {
				return nil, err
			}
			go e.campaign(lock, proxy)
		}
		if e.leader = <-e.elected; e.leader.err != nil {
			return nil, e.leader.err
		}
		elections[i] = e
	}
	<-time.After(time.Second) // let the other candidates settle
	requests.Store(0)
	<-time.After(leaseDuration)
	atRest := float64(requests.Load()) / float64(len(elections)) / leaseDuration.Minutes()

	var g errgroup.Group
	takeovers := make([]float64, len(elections))
	for i, e := range elections {
		g.Go(func() (err error) {
			// Spread the trials evenly over Holdfast's renewal interval, which is longer than client-go's.
			const interval = leaseDuration / 3
			phase := interval * time.Duration(i%electionTrials) / electionTrials
			<-time.After(interval - (time.Since(e.leader.since)-phase)%interval)
			takeovers[i], err = e.replaceLeader(i >= electionTrials)
			return err
		})
	}
	err := g.Wait()
	exits, crashes := takeovers[:electionTrials], takeovers[electionTrials:]
	return sample{
		"exit_ms": quantile(exits, 0.5), "exit_max_ms": quantile(exits, 1),
		"crash_s": quantile(crashes, 0.5) / 1000, "crash_max_s": quantile(crashes, 1) / 1000,
		"requests_per_min": atRest,
	}, err
}

// An election is a lock whose holder is the leader.
type election struct {
	name    string
	leader  leader
	elected chan leader
}

// A leader is the outcome of a campaign.
type leader struct {
	since  time.Time
	resign unlockFunc
	proxy  *apiProxy
	err    error
}

func (e *election) campaign(lock lockFunc, proxy *apiProxy) {
	resign, err := lock(e.name)
	e.elected <- leader{time.Now(), resign, proxy, err}
}

// replaceLeader makes the leader crash or resign, and returns the milliseconds until it has a successor.
func (e *election) replaceLeader(crash bool) (float64, error) {
	start := time.Now()
	if crash {
		e.leader.proxy.cut()
	} else if err := e.leader.resign(); err != nil {
		return 0, err
	}
	next := <-e.elected
	if next.err == nil && next.since.Before(start) {
		return 0, errOverlap
	}
	return millis(next.since.Sub(start)), next.err
}
