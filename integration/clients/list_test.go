//go:build integration

package clients_test

import (
	"encoding/json"
	"net/http"
	"time"

	"github.com/holdfast-go/holdfast/internal/fixtures/testserver"
	"github.com/holdfast-go/holdfast/internal/wire"
)

// A listedJob is a job and its latest run, as a driver reports them.
type listedJob struct {
	Name, State, Outcome, Label, Detail string

	LastSuccess, Started time.Time
	Duration             float64 // in seconds
}

// expectLocks checks the names in a listing, and whether it has left any out.
func (s *scenario) expectLocks(r reply, more bool, want ...string) {
	s.Helper()
	var names []string
	for _, lock := range r.Locks {
		names = append(names, lock.Name)
	}
	s.equal("names", names, want)
	s.equal("more", r.More, more)
	if s.Failed() {
		s.FailNow()
	}
}

func listLocks(s *scenario, d *driver) {
	below := fields{"prefix": s.name + "/"}
	s.expectLocks(d.call(success, "list_locks", below), false)
	d.call("invalid", "list_locks", below, fields{"limit": 0})

	first, second := s.other("/10"), s.other("/9")
	d.call(success, "acquire", s.lock)
	d.call(success, "acquire", second.lock)
	token := d.call(success, "acquire", first.lock, fields{"label": "web1"}).Token
	s.expectLocks(d.call(success, "list_locks", below, fields{"limit": 1}), true, first.name)
	s.expectLocks(d.call(success, "list_locks", below, fields{"limit": 2}), false, first.name, second.name)

	r := d.call(success, "list_locks", below)
	s.expectLocks(r, false, first.name, second.name)
	s.equal("pause", r.Paused, (*wire.Pause)(nil))
	holder := r.Locks[0].Holders[0]
	s.equal("label", holder.Label, "web1")
	s.equal("token", holder.Token, token)
	d.call(success, "force_release", named(first.name), fields{"owner": holder.Owner, "reason": "a test"})
	s.expectLocks(d.call(success, "list_locks", below), false, second.name)
}

func listJobs(s *scenario, d *driver) {
	const workTime = 50 * time.Millisecond
	failing, healthy := s.other("/a"), s.other("/b")
	start := time.Now().Truncate(time.Millisecond)
	d.enter("run_job", healthy.lock, hourlyJob, fields{"label": "web1"})
	testserver.Sleep(2 * workTime)
	d.call(success, "return")
	d.enter("run_job", failing.lock, hourlyJob)
	d.call("thrown", "throw")

	below := fields{"prefix": s.name}
	var r reply
	waitFor(s.T, "both records", func() bool {
		r = d.call(success, "list_jobs", below)
		return len(r.Jobs) == 2 && r.Jobs[0].Outcome == "failed" && r.Jobs[1].Outcome == "succeeded"
	})
	s.equal("more", r.More, false)
	if job := r.Jobs[0]; job.Name != failing.name || job.State != "failing" || !job.LastSuccess.IsZero() {
		s.Errorf("the failing job is %+v", job)
	}
	job := r.Jobs[1]
	s.equal("job", []string{job.Name, job.State, job.Label, job.Detail}, []string{healthy.name, "ok", "web1", ""})
	if job.Started.Before(start) || job.LastSuccess.Sub(job.Started) < workTime || job.LastSuccess.After(time.Now()) {
		s.Errorf("the job ran from %v to %v, and the test began at %v", job.Started, job.LastSuccess, start)
	}
	if job.Duration < workTime.Seconds() || job.Duration > time.Since(start).Seconds() {
		s.Errorf("the job took %v seconds", job.Duration)
	}

	r = d.call(success, "list_jobs", below, fields{"limit": 1})
	s.equal("jobs within the limit", len(r.Jobs), 1)
	s.equal("more", r.More, true)
}

func listJobsWithPHP(s *scenario) {
	d := s.connect()
	listJobs(s, d)
	for _, options := range []fields{{"fake": true}, {"urls": startDaemon(s.T, "memory://").url()}} {
		d.call(success, "open", options)
		s.expectRemedy(d.call("rejected", "list_jobs"), "no job records")
	}
}

// One job has the access token's prefix, and another has the same name without it.
func listingHasOnlyOwnNames(s *scenario) {
	d := s.connect()
	below := fields{"prefix": s.name}
	runAndList := func() {
		d.enter("run_job", s.lock, hourlyJob)
		d.call(success, "return")
		s.expectLocks(d.call(success, "list_locks", below), false, s.name)
		waitFor(s.T, "the job's record", func() bool {
			listed := d.call(success, "list_jobs", below).Jobs
			return len(listed) == 1 && listed[0].Name == s.name
		})
	}
	runAndList()

	tenant := fields{
		"urls": "https://" + servers.secure.Addr(), "ca_file": servers.ca.File("ca.crt"), "access_token": accessToken,
	}
	d.call(success, "open", tenant)
	s.expectLocks(d.call(success, "list_locks", below), false)
	s.equal("jobs of others", len(d.call(success, "list_jobs", below).Jobs), 0)
	d.call(success, "open", tenant, fields{"prefix": tokenPrefix})
	runAndList()
}

// A daemon's page may have fewer locks than were asked for, and only the first one reports a pause.
func listingJoinsPagesAndReportsPause(s *scenario) {
	pause := &wire.Pause{Reason: "the server was restarted", Remaining: 30_000}
	none := []wire.Contender{}
	pages := map[string]wire.LockList{
		"":       {Locks: []wire.Lock{{Name: "a", Holders: none, Waiters: none}}, Next: "second", Paused: pause},
		"second": {Locks: []wire.Lock{{Name: "b", Holders: none, Waiters: none}}},
	}
	d := s.connect(s.proxy(onEvery("/v1/locks", func(w http.ResponseWriter, r *http.Request, _ http.Handler) {
		w.Header().Set("Content-Type", "application/json")
		json.NewEncoder(w).Encode(pages[r.FormValue("cursor")])
	})))
	r := d.call(success, "list_locks", fields{"prefix": ""})
	s.expectLocks(r, false, "a", "b")
	s.equal("pause", r.Paused, pause)
	s.equal("pause of a lock", r.Locks[1].Paused, pause)
}
