//go:build upgrade && linux

package upgrade_test

import (
	"path/filepath"
	"strings"
	"testing"
)

const (
	doneKey = "Paid 订单/1"
	result  = "stored: “é” \\ 订单"

	diedOfSignal    = -1
	exitInterrupted = 78
)

// storeRecords leaves a result, an interrupted run, two runs of a job and an audit record.
func storeRecords(t *testing.T, c *client) {
	t.Helper()
	c.run(t, 0, "once", doneKey, "--", "echo", result)
	c.run(t, diedOfSignal, "once", "--at-most-once", "interrupted", "--", "sh", "-c", "kill -TERM $$")
	c.run(t, 0, "once", "forgotten", "--", "true")
	c.run(t, 0, "once", "--forget", "forgotten")
	c.run(t, 0, "cron", "--one-host", "--at-least=0", "report", "--", "true")
	c.run(t, 3, "cron", "--one-host", "--at-least=0", "report", "--", "sh", "-c", "exit 3")
}

// wantRecords checks what storeRecords has left, apart from the audit record, which only a daemon shows.
func wantRecords(t *testing.T, c *client) {
	t.Helper()
	if got := strings.TrimSpace(c.run(t, 0, "once", doneKey, "--", "echo", "ran again")); got != result {
		t.Errorf("%v: once printed %q, want %q", c, got, result)
	}
	c.run(t, exitInterrupted, "once", "--at-most-once", "interrupted", "--", "true")
	job := c.run(t, 0, "--json", "jobs", "report")
	if !strings.Contains(job, `"succeeded"`) || !strings.Contains(job, `"failed"`) {
		t.Errorf("%v: the job's record lacks a run: %s", c, job)
	}
}

func wantAuditRecord(t *testing.T, d daemon) {
	t.Helper()
	if log := d.auditLog(t); !strings.Contains(log, "once/forgotten") {
		t.Errorf("the audit log lacks the forgotten key: %s", log)
	}
}

// testDataDirectory replaces a single daemon that has an embedded store.
func testDataDirectory(t *testing.T, old, current *version) {
	dir := filepath.Join(t.TempDir(), "data")
	d := old.startDaemon(t, "--data", dir)
	before := &client{old, d.url()}
	storeRecords(t, before)
	handle := before.detach(t, "kept")
	d.Close()

	d = current.startDaemon(t, "--data", dir)
	after := &client{current, d.url()}
	after.takeOver(t, "kept", handle)
	wantRecords(t, after)
	wantAuditRecord(t, d)
}

func testSnapshot(t *testing.T, old, current *version) {
	d := old.startDaemon(t, "--data", filepath.Join(t.TempDir(), "data"))
	storeRecords(t, &client{old, d.url()})
	snapshot, dir := filepath.Join(t.TempDir(), "snapshot"), filepath.Join(t.TempDir(), "data")
	runTool(t, old.dir, "./holdfastd", "snapshot", snapshot, "--from", d.url())

	runTool(t, current.dir, "./holdfastd", "recover", "--from", snapshot, "--data", dir, "--ttl=2s", "--pause=2s")
	d = current.startDaemon(t, "--data", dir, "--ttl=2s")
	wantRecords(t, &client{current, d.url()})
	wantAuditRecord(t, d)
}
