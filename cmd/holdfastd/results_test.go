package main

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/holdfast-go/holdfast/internal/fixtures/tier"
	"github.com/holdfast-go/holdfast/internal/wire"
)

// beginRun returns the lease ID of a new run, or else the daemon's response.
func (p *process) beginRun(key string) (id, problem string) {
	status, body := p.post("/v1/once/begin", object{"prefix": "evil/", "key": key, "ttl_ms": 600_000})
	if status != http.StatusOK {
		return "", body
	}
	var response struct{ Lease wire.Lease }
	must(p.t, json.Unmarshal([]byte(body), &response))
	return response.Lease.ID, ""
}

// purge deletes the runs' records. It repeats a request that has timed out, as an operator would.
func (p *process) purge() (body string) {
	p.t.Helper()
	var status int
	waitFor(p.t, "the purge to finish", func() bool {
		status, body = p.post("/v1/once/purge", object{"prefix": "evil/"})
		return status != http.StatusServiceUnavailable
	})
	if status != http.StatusOK {
		p.t.Fatalf("purge = %s", body)
	}
	return body
}

func TestResultsCannotFillTheQuota(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	p := startDaemon(t, "--quota-mib", "64")
	lease := p.acquire("a")
	underWay, _ := p.beginRun("slow")
	result := strings.Repeat("x", 1e6)
	for i := 0; ; i++ {
		id, problem := p.beginRun(fmt.Sprint(i))
		if strings.Contains(problem, `"code":"full"`) {
			break
		}
		if id == "" || i == 80 {
			t.Fatalf("run %d: %q, want a refusal with the code full", i, problem)
		}
		p.call(http.StatusNoContent, "/v1/once/finish", object{"id": id, "result": result})
	}
	p.wantHeld(lease)
	p.acquire("b")

	if body := p.purge(); !strings.Contains(body, `"running":1`) {
		t.Errorf("purge = %s, want one run kept", body)
	}
	p.call(http.StatusNoContent, "/v1/once/finish", object{"id": underWay, "result": 1})
}

func TestPurgeRecoversFullDatabase(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	p := startDaemon(t, "--quota-mib", "16")
	id, _ := p.beginRun("k")
	p.call(http.StatusNoContent, "/v1/once/finish", object{"id": id, "result": 1})
	lease := p.acquire("a")
	client := p.etcdClient()
	waitFor(t, "defragmentation to stop helping", func() bool {
		p.fillDatabase(client, func() string { return "holdfast-results/evil/" + time.Now().String() })
		return strings.Contains(readFile(t, p.Log), "larger --quota-mib")
	})

	if _, body := p.post("/v1/once/forget", object{"prefix": "evil/", "key": "k"}); !strings.Contains(body, "true") {
		t.Errorf("forget = %s", body)
	}
	p.purge()
	p.waitForLog("accepts writes again")
	p.wantHeld(lease)
	p.acquire("b")
	waitFor(t, "the audit records to be saved", func() bool {
		saved, err := client.Get(t.Context(), "holdfast-results/.holdfast/audit/", clientv3.WithPrefix())
		return err == nil && saved.Count >= 2
	})
	if log := p.get("/v1/audit"); !strings.Contains(log, `"action":"forget"`) || !strings.Contains(log, `"purge"`) {
		t.Errorf("audit log = %s", log)
	}
}
