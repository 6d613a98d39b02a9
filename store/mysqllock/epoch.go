package mysqllock

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/sqldialect"
)

const (
	// maxPromotions is how many promotions one pause absorbs. Failovers are not that frequent, so after that the servers
	// are taken to be primaries behind a load balancer, which would otherwise keep the pause from ever ending.
	maxPromotions = 10

	// maxProcesses is how many processes an epoch remembers. It exceeds the size of any cluster.
	maxProcesses = 32
)

// A process is one run of a server.
type process struct {
	server  string // server_uuid, or MariaDB's server_id
	started int64  // Unix seconds
	nonce   string // tells apart runs that started in the same second
	relaxed bool   // a crash can lose commits
}

// processSQL returns an expression for the text of the current process.
//
// The server has no variable for its start time, and reading Uptime takes a global lock and visits every connection.
// But UUID_SHORT is documented to contain the start time, and the clock sequence of UUID is drawn anew in each run.
// Each also changes by itself, though rarely: the former after 2^24 calls, and the latter if the clock steps back.
func processSQL(mariaDB bool) string {
	server := "@@server_uuid"
	if mariaDB {
		server = "@@global.server_id"
	}
	const relaxed = "@@innodb_flush_log_at_trx_commit IN (0, 2) OR @@log_bin AND @@sync_binlog <> 1"
	const started = "(UUID_SHORT() >> 24) & 4294967295"
	// CRC32 makes it a number. In CONCAT_WS, MariaDB 10.11 sometimes corrupts a substring of a UUID.
	const nonce = "CRC32(SUBSTRING(CAST(UUID() AS CHAR), 20, 4))"
	return fmt.Sprintf("CAST(CONCAT_WS('/', %s, %s, %s, %s) AS BINARY)", server, started, nonce, relaxed)
}

// parseProcess decodes the result of processSQL. Malformed text gives a process of an unknown server.
func parseProcess(text string) process {
	fields := strings.Split(text, "/")
	if len(fields) != 4 {
		return process{}
	}
	started, _ := strconv.ParseInt(fields[1], 10, 64)
	return process{server: fields[0], started: started, nonce: fields[2], relaxed: fields[3] == "1"}
}

func (p process) String() string {
	relaxed := 0
	if p.relaxed {
		relaxed = 1
	}
	return fmt.Sprintf("%s/%d/%s/%d", p.server, p.started, p.nonce, relaxed)
}

// startedAt returns the start time in Unix microseconds.
func (p process) startedAt() int64 { return time.Unix(p.started, 0).UnixMicro() }

// An epoch is a span of time in which no lock has been lost to a restart or a failover. The current one is a row of
// holdfast_epoch, which is replicated with the locks. Times are Unix microseconds on the server's clock.
type epoch struct {
	beganAt int64 // increases from one epoch to the next; 0 if there is no row
	openAt  int64 // the end of the pause; 0 if there has been none
	cause   string
	grace   time.Duration // 0 if no client has set one

	processes   string // those that may grant locks, separated by commas; one unless there are several primaries
	cluster     string // see serverConfig.cluster
	roleChanges int    // see serverConfig.roleChanges
	promotions  int    // how many have occurred since grants were last possible
}

// An observation is what a client finds out about the writable server that it has reached.
type observation struct {
	process
	now         int64
	cluster     string
	roleChanges int

	// volatile is set if a restart may lose locks even with durable commits. Either they belong to connections, or the
	// server has a binary log, so that a replica may have been the primary while it was down.
	volatile bool
}

// advance returns the epoch that follows from an observation, which is e if nothing has happened. The client has the
// given grace period, or 0, and the last epoch that it saw began at lastSeen, or 0.
func (e epoch) advance(o observation, grace time.Duration, lastSeen int64) epoch {
	if e.beganAt == 0 && lastSeen == 0 { // a new database
		return epoch{
			beganAt: o.now, grace: grace, processes: o.String(), cluster: o.cluster, roleChanges: o.roleChanges,
		}
	}

	// Until now, leases were as long as the recorded period allowed. Those of this client may have been longer, because
	// the write that recorded its period may be among the lost ones.
	recorded := cmp.Or(e.grace, driver.DefaultTTL)
	period := max(recorded, grace)
	if e.openAt > o.now {
		e.openAt += micros(period - recorded)
	}
	e.grace = max(e.grace, grace)

	cause, lostAt := e.loss(o, lastSeen)
	next := e
	switch {
	case !e.isSharedWith(o):
		next.processes = o.String()
		next.cluster = o.cluster
		next.roleChanges = o.roleChanges
	case !e.includes(o.process):
		processes := append(strings.Split(e.processes, ","), o.String())
		next.processes = strings.Join(processes[max(len(processes)-maxProcesses, 0):], ",")
	}
	if cause != "" {
		next.beganAt = max(o.now, e.beganAt+1, lastSeen+1)
		next.openAt = max(e.openAt, lostAt+micros(period+driver.GraceMargin))
		next.cause = cause
		if e.openAt <= o.now {
			next.promotions = 0
		}
		if cause == sqldialect.Promoted {
			next.promotions++
		}
	}
	// A time from a clock that was ahead must not prolong the pause.
	next.openAt = min(next.openAt, o.now+micros(max(period, driver.DefaultTTL)+driver.GraceMargin))
	return next
}

// loss returns the event in which the observed server may have lost locks of e, or "" if there was none, and a time
// after which none of those locks was confirmed.
func (e epoch) loss(o observation, lastSeen int64) (cause string, at int64) {
	// A server does not record when it was promoted, so all that is known is that it has happened by now.
	switch {
	case e.isSharedWith(o) && e.includes(o.process):
		return "", 0
	case e.isInClusterOf(o):
		// Members do not lose each other's commits, but this one's start may have been that of the whole cluster.
		if o.relaxed && o.startedAt() > e.beganAt {
			return sqldialect.Restarted, o.startedAt()
		}
		return "", 0
	}

	previous := parseProcess(e.processes)
	newStart := o.started != previous.started
	newNonce := o.nonce != previous.nonce
	// In a failback, the row names this server if nothing has reached it from the primary in between. It shows only in
	// that the client knows a later epoch, or that the server has been a replica.
	roleChanges := e.roleChanges
	if newStart && newNonce {
		roleChanges = 0 // the count began again
	}
	if o.server != previous.server || lastSeen > e.beganAt || o.roleChanges > roleChanges {
		return sqldialect.Promoted, o.now
	}

	// A new nonce alone is the result of a clock step, unless there was time for a restart within the first second.
	restarted := newStart || newNonce && e.beganAt < previous.startedAt()+micros(time.Second)
	if restarted && (o.volatile || o.relaxed || previous.relaxed) {
		return sqldialect.Restarted, o.startedAt()
	}
	return "", 0
}

func (e epoch) includes(p process) bool {
	return slices.Contains(strings.Split(e.processes, ","), p.String())
}

func (e epoch) isInClusterOf(o observation) bool { return e.cluster != "" && e.cluster == o.cluster }

// isSharedWith reports whether the observed server grants locks beside those of e, rather than in their place.
func (e epoch) isSharedWith(o observation) bool {
	if e.promotions >= maxPromotions && (e.openAt > o.now || e.includes(o.process)) {
		return true
	}
	return e.isInClusterOf(o)
}

// hasRivalPrimaries reports whether several servers grant locks without being a cluster.
func (e epoch) hasRivalPrimaries() bool {
	return e.promotions >= maxPromotions && strings.Contains(e.processes, ",")
}

// fingerprintSQL is an expression for the fingerprint of a row of holdfast_epoch. holdfast_join has a copy.
const fingerprintSQL = "CAST(CONCAT_WS(' ', began_at, open_at, grace_ms) AS BINARY)"

// fingerprint returns text that changes with anything that a client has to know about.
func (e epoch) fingerprint() string { return fmt.Sprint(e.beganAt, e.openAt, e.grace.Milliseconds()) }
