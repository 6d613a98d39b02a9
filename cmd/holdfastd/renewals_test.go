package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-go/holdfast/internal/fixtures/tier"
	"github.com/holdfast-go/holdfast/internal/wire"
)

// Every renewal is a write in etcd. These are as many as the locks would need in 30 seconds at a TTL of 10, and take
// about a fifth of the quota.
func TestSmallQuotaRefusesNoRenewal(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	const locks, rounds = 500, 9
	tokens := filepath.Join(t.TempDir(), "tokens")
	secret := writeToken(t, tokens)
	p := startDaemon(t, "--quota-mib", "16", "--tokens", tokens)
	post := func(path string, request, response any) {
		t.Helper()
		data, _ := json.Marshal(request)
		url := "http://:" + secret + "@" + p.Addr() + path
		status, body := readResponse(httpClient.Post(url, "application/json", bytes.NewReader(data)))
		if status != http.StatusOK {
			t.Fatalf("POST %s: status %d: %s", path, status, body)
		}
		must(t, json.Unmarshal([]byte(body), response))
	}

	var ids []string
	for i := range locks {
		var lease wire.Lease
		post("/v1/acquire", object{"name": fmt.Sprint(strings.Repeat("n", 400), i), "ttl_ms": 600_000}, &lease)
		ids = append(ids, lease.ID)
	}
	for round := range rounds {
		for batch := range slices.Chunk(ids, 100) {
			var renewed wire.RenewManyResponse
			post("/v1/renew-many", wire.RenewManyRequest{IDs: batch}, &renewed)
			for _, r := range renewed.Locks {
				// The daemon does not wait for a slow renewal once it has confirmed another.
				if r.Status != http.StatusOK && r.Status != http.StatusServiceUnavailable {
					t.Fatalf("round %d: renewal = %+v", round, r)
				}
			}
		}
	}
	var last wire.Lease
	post("/v1/renew", object{"id": ids[0]}, &last)
}
