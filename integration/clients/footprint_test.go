//go:build integration

package clients_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/pgtest"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/redistest"
	"github.com/holdfast-go/holdfast/jobs"
	"github.com/holdfast-go/holdfast/store/pglock"
)

// TestHelperOnPostgres checks what a store's URL costs a server with the default limit on connections.
func TestHelperOnPostgres(t *testing.T) {
	server, err := pgtest.Start("-c", "max_connections=100")
	must(t, err)
	t.Cleanup(server.Close)
	p := postgres{server}

	t.Run("Connections", func(t *testing.T) { inOneHelperLanguage(t, p.connectionsOfOneProcess) })
	t.Run("Workers", func(t *testing.T) { inOneHelperLanguage(t, p.workersLeaveRoom) })
	runTable(t, concurrency, helperLanguages(), []scenarioRow{
		{name: "ClientForEachRequest", run: p.clientForEachRequest},
		{name: "DatabaseCanBeDroppedAfterClose", run: p.dropAfterClose},
		{name: "JobRecordSurvivesClose", run: p.jobRecordSurvives(closeApp)},
		{name: "JobRecordSurvivesExit", run: p.jobRecordSurvives((*application).exit)},
	})
}

type postgres struct{ *pgtest.Server }

// query runs a statement on a new connection, as psql would, and scans its result into dest.
func (p postgres) query(s *scenario, statement string, dest ...any) {
	s.Helper()
	conn, err := pgx.Connect(s.Context(), p.URL())
	must(s.T, err)
	defer conn.Close(s.Context())
	rows, _ := conn.Query(s.Context(), statement) // rows has the error too
	_, err = pgx.ForEachRow(rows, dest, func() error { return nil })
	must(s.T, err)
}

func (s *scenario) database() string { return "db_" + strings.ToLower(s.id) }

func (s *scenario) databaseURL(addr string) string {
	return "postgres://postgres@" + addr + "/" + s.database()
}

// createDatabase creates the scenario's database, and returns its URL.
func (p postgres) createDatabase(s *scenario) string {
	s.Helper()
	p.query(s, "CREATE DATABASE "+s.database())
	return s.databaseURL(p.Addr())
}

func (p postgres) connections(s *scenario) (n int) {
	s.Helper()
	p.query(s, "SELECT count(*) FROM pg_stat_activity WHERE datname = '"+s.database()+"'", &n)
	return n
}

func (p postgres) connectionsOfOneProcess(s *scenario) {
	p.createDatabase(s)
	relay := storetest.NewRelay(s.T, p.Addr())
	app := s.startApp(s.databaseURL(relay.Addr()) + "?sslmode=disable")
	app.call(success, "acquire", s.lock)
	app.keepHolding(2 * time.Second) // a shared daemon would look for a cancellation by now
	app.call(success, "release")
	s.equal("connections for one lock at a time", relay.MostConnections(), 1)

	// The first use of results replaces a connection, and the relay would count both for a moment.
	s.begin(app.driver)
	app.call(success, "return")
	callers := app.crowd("caller", 24)
	for i, caller := range callers {
		caller.send("acquire", s.other(fmt.Sprint(i)).lock)
		caller.send("once", s.key, fields{"key": fmt.Sprint(i)})
		caller.send("return")
	}
	for _, caller := range callers {
		caller.expect(success)
		caller.expect(success)
		caller.expect(success)
	}
	if n := relay.MostConnections(); n > 5+2 {
		s.Errorf("had %d connections at once, want at most 5 for locks and 2 for results", n)
	}
}

func (p postgres) workersLeaveRoom(s *scenario) {
	url := p.createDatabase(s)
	var workers []*application
	for range 36 {
		worker := s.startApp(url)
		worker.call(success, "inspect", named(s.name)) // one helper at a time, so that each starts promptly
		workers = append(workers, worker)
	}
	for _, worker := range workers {
		for range 3 {
			worker.send("acquire", s.lock)
			worker.send("release")
		}
	}
	for _, worker := range workers {
		for range 3 {
			worker.expect(success)
			worker.expect(success)
		}
	}
	// Each has a connection and a listener. A few have another, because a sweep coincided with a request.
	if n := p.connections(s); n > 2*len(workers)+len(workers)/4 {
		s.Errorf("%d workers have %d connections, want about two each", len(workers), n)
	}
	for _, worker := range workers {
		closeApp(worker)
	}
}

// clientForEachRequest is a handler that creates a client every time, and never closes it.
func (p postgres) clientForEachRequest(s *scenario) {
	app := s.startApp(p.createDatabase(s))
	for range 150 { // more than the server has connections
		app.call(success, "open", patient)
		app.enter("with_lock", s.lock)
		app.call(success, "return")
	}
	if n := p.connections(s); n > 5 {
		s.Errorf("the process has %d connections, want at most the 5 of one client", n)
	}
}

func closeApp(app *application) { app.call(success, "close") }

func (p postgres) dropAfterClose(s *scenario) {
	app := s.startApp(p.createDatabase(s))
	s.begin(app.driver)
	app.as("waiter").send("acquire", s.lock)
	app.awaitContenders(s.name, 1, 1)
	app.call(success, "return")
	app.as("waiter").expect(success)
	app.as("waiter").call(success, "release")
	closeApp(app)
	s.equal("helpers", len(app.helpers()), 0)
	p.query(s, "DROP DATABASE "+s.database())
}

// jobRecordSurvives runs a short job as the first use of a distant database, and then ends the application at once.
func (p postgres) jobRecordSurvives(end func(*application)) func(*scenario) {
	return func(s *scenario) {
		url := p.createDatabase(s)
		relay := storetest.NewRelay(s.T, p.Addr())
		relay.SetLatency(70 * time.Millisecond)
		app := s.startApp(s.databaseURL(relay.Addr()))
		app.enter("run_job", s.lock, hourlyJob)
		app.call(success, "return")
		end(app)
		app.awaitNoHelper()

		locks, err := pglock.Open(s.Context(), url, nil)
		must(s.T, err)
		defer locks.Close()
		job, err := jobs.New(locks, nil).Get(s.Context(), s.name)
		must(s.T, err)
		s.equal("outcome", job.Runs[0].Outcome, jobs.Succeeded)
	}
}

func TestIdleHelperIsSilent(t *testing.T) {
	t.Parallel()
	redis, err := redistest.Start()
	must(t, err)
	t.Cleanup(redis.Close)
	s := newScenario(t, oneHelperLanguage())
	app := s.startApp(redis.URL())
	app.call(success, "acquire", s.lock, withShortTTL)
	app.detach()
	storetest.WantSilence(t, 7*time.Second, redis.Commands) // a shared daemon probes its store every 5 seconds
}
