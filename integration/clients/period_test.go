//go:build integration

package clients_test

import (
	"bytes"
	"encoding/csv"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/pgtest"
	"github.com/holdfast-go/holdfast/internal/fixtures/tier"
	"github.com/holdfast-go/holdfast/jobs"
	"github.com/holdfast-go/holdfast/once"
	"github.com/holdfast-go/holdfast/store/daemonlock"
)

var daily = fields{"once_per": "day", "zone": storetest.MiddayZone()}

// periodKey returns the key that Go derives for the scenario's job with the options in daily.
func (s *scenario) periodKey() string {
	s.Helper()
	zone, err := time.LoadLocation(storetest.MiddayZone())
	must(s.T, err)
	key, err := jobs.Schedule{OncePer: jobs.Day, Zone: zone}.Key(s.name)
	must(s.T, err)
	return key
}

// periodLock returns a scenario for the lock of the job's current period.
func (s *scenario) periodLock() *scenario {
	period := *s
	period.name = once.LockPrefix + s.periodKey()
	return &period
}

func (s *scenario) startDaily(d *driver, args ...fields) {
	s.Helper()
	d.send("run_job", append([]fields{s.lock, daily}, args...)...)
}

// expectRun checks that the job's function is called, and is told how many runs came before it.
func (s *scenario) expectRun(d *driver, interruptions int) {
	s.Helper()
	if r := d.expect(success); r.Token == 0 || r.Interruptions != interruptions {
		s.Fatalf("reply = %+v, want a run after %d interruptions", r, interruptions)
	}
}

func (s *scenario) expectSkip(d *driver) {
	s.Helper()
	if r := d.expect(success); r.Result != false {
		s.Fatalf("reply = %+v, want a skip", r)
	}
}

// awaitDailyRuns waits until the job's record has exactly these runs, newest first.
func (s *scenario) awaitDailyRuns(client *holdfast.Client, want ...jobs.Outcome) {
	s.Helper()
	var job jobs.Job
	waitFor(s.T, "the job's record", func() bool {
		job, _ = jobs.New(client, nil).Get(s.Context(), s.name)
		return slices.EqualFunc(job.Runs, want, func(run jobs.Run, o jobs.Outcome) bool { return run.Outcome == o })
	})
	s.equal("expectation", job.Runs[0].Expect.Duration(), 24*time.Hour)
}

func periodNamesAndOptions(s *scenario) {
	d := s.connect(unreachableURL) // none of this needs a daemon
	table, err := os.ReadFile(filepath.Join(checkout, "jobs/testdata/periods.csv"))
	must(s.T, err)
	reader := csv.NewReader(bytes.NewReader(table))
	reader.Comment = '#'
	rows, err := reader.ReadAll()
	must(s.T, err)
	for _, row := range rows {
		at, err := time.Parse(time.RFC3339, row[2])
		must(s.T, err)
		r := d.call(success, "period", fields{"once_per": row[0], "zone": row[1], "at_ms": at.UnixMilli()})
		s.equal(strings.Join(row[:3], " "), r.Result, row[3])
	}

	for option, value := range map[string]string{"once_per": "year", "zone": "Europe/Lundon"} {
		message := d.call("invalid", "run_job", s.lock, daily, fields{option: value}).Message
		if !strings.Contains(strings.ToLower(message), strings.ToLower(value)) {
			s.Errorf("message = %q, want it to name %q", message, value)
		}
	}
	d.call("invalid", "run_job", s.lock, daily, fields{"zone": ""})
	d.call("invalid", "run_job", s.lock, daily, fields{"zone": "BST"}) // which some libraries take for Bangladesh
	d.call("invalid", "run_job", s.lock, daily, fields{"hold_at_least_ms": 60_000})
}

func periodSucceedsOnce(s *scenario, d *driver) {
	for interruptions, failure := range []fields{{}, {"no_effect": true}} {
		s.startDaily(d)
		s.expectRun(d, interruptions)
		d.call("thrown", "throw", failure)
	}
	s.startDaily(d)
	s.expectRun(d, 2)
	s.equal("ran", d.call(success, "return", fields{"result": false}).Result, true)
	s.startDaily(d)
	s.expectSkip(d)

	d.call(success, "forget", fields{"key": s.periodKey()})
	s.startDaily(d)
	s.expectRun(d, 0)
	d.call(success, "release")
	d.call(success, "return_unencodable")
	s.startDaily(d)
	s.expectSkip(d)
}

func periodSurvivesKilledRunner(s *scenario) {
	runner, standby, client := s.connectWithPrefix(), s.connectWithPrefix(), s.goClient()
	s.startDaily(runner, withShortTTL)
	s.expectRun(runner, 0)
	s.startDaily(standby, noWait)
	s.expectSkip(standby)
	s.awaitDailyRuns(client, jobs.InProgress)

	s.startDaily(standby)
	must(s.T, runner.process.Kill())
	s.expectRun(standby, 1)
	standby.call(success, "return")
	s.startDaily(standby)
	s.expectSkip(standby)
	s.awaitDailyRuns(client, jobs.Succeeded, jobs.Interrupted)
}

// The rival stands for the previous period's run, or for one that was started by hand.
func periodWaitsForOtherRun(s *scenario) {
	d := s.connect()
	_, release := s.rival(1)
	s.startDaily(d, noWait)
	s.expectSkip(d)
	s.startDaily(d)
	s.awaitContenders(1, 1)
	release()
	s.expectRun(d, 0)
	d.call("invalid", "detach")
	d.call(success, "return")
}

func periodLosesItsLocks(s *scenario) {
	// Without the period's lock, another host can take over and the success would not count. So the work must stop.
	d := s.connect()
	s.startDaily(d, withShortTTL)
	s.expectRun(d, 0)
	s.periodLock().breakLock()
	d.awaitLoss()
	d.call("thrown", "throw")

	// Work that finishes regardless counts, as long as no host has taken over.
	s.startDaily(d)
	s.expectRun(d, 1)
	s.breakLock()
	s.periodLock().breakLock()
	d.call("lost", "return")
	s.startDaily(d)
	s.expectSkip(d)
}

// The job stands for one that hangs: it does not end when it loses its lock.
func periodIsFreedByBreak(s *scenario) {
	hung, next := s.connect(), s.connect()
	renewed := fields{}
	if s.lang.isPHP() {
		renewed["auto_renew"] = true
	}
	s.startDaily(hung, withShortTTL, renewed)
	s.expectRun(hung, 0)
	s.breakLock()
	s.startDaily(next, withShortTTL, renewed)
	s.expectRun(next, 1)

	// If nobody takes over, the work counts once it has finished after all.
	s.breakLock()
	s.periodLock().awaitContenders(0, 0)
	next.call("lost", "return")
	s.startDaily(next)
	s.expectSkip(next)
}

// Each language in turn is killed while it runs the job, with the next two standing by.
func TestPeriodAcrossLanguages(t *testing.T) {
	tier.Long(t)
	postgres, err := pgtest.Start()
	must(t, err)
	t.Cleanup(postgres.Close)
	ring := []*language{python, node, java, php, python, node}
	for store, url := range map[string]string{"Redis": sharedStoreURL(), "PostgreSQL": postgres.URL()} {
		for i := range len(ring) - 2 {
			t.Run(store+"/"+ring[i].name, func(t *testing.T) {
				t.Parallel() // each waits for a TTL
				killOneOfThree(t, url, ring[i:i+3])
			})
		}
	}
}

func killOneOfThree(t *testing.T, storeURL string, langs []*language) {
	sidecar := startDaemon(t, storeURL)
	client, err := daemonlock.Open(t.Context(), "holdfast://"+sidecar.Addr(), nil)
	must(t, err)
	defer client.Close()
	var hosts []*driver
	for _, lang := range langs {
		hosts = append(hosts, newScenario(t, lang).connectDirectly(storeURL, sidecar))
	}

	s := newScenario(t, langs[0])
	s.lock["ttl_ms"] = 30_000 // the default, which PHP has to be given
	s.startDaily(hosts[0])
	s.expectRun(hosts[0], 0)
	s.awaitDailyRuns(client, jobs.InProgress)
	for i, host := range hosts[1:] {
		s.startDaily(host)
		waitFor(t, "a host to stand by", func() bool { return len(sidecar.inspect(t, s.periodLock().name).Waiters) > i })
	}

	must(t, hosts[0].process.Kill())
	s.expectRun(hosts[1], 1)
	hosts[1].call(success, "return")
	s.expectSkip(hosts[2])
	for _, host := range hosts[1:] {
		s.startDaily(host)
		s.expectSkip(host)
	}
	s.awaitDailyRuns(client, jobs.Succeeded, jobs.Interrupted)
}
