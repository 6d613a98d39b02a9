//go:build linux && integration

package main

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"

	"github.com/holdfast-go/holdfast/internal/wire"
)

// httpFeatures sends the fewest requests that each feature needs. It neither renews nor retries.
type httpFeatures struct{ *jsonClient }

func openHTTPFeatures(_ context.Context, b *featureBed) (featureTimer, error) {
	return timerOf(httpFeatures{newJSONClient(b.daemonAddr, 1)}), nil
}

func (h httpFeatures) cycle(name string, limit int) (uint64, error) {
	var lease wire.Lease
	if err := h.post("/v1/acquire", object{"name": name, "limit": limit}, &lease); err != nil {
		return 0, err
	}
	return lease.Token, h.post("/v1/release", object{"id": lease.ID}, nil)
}

func (h httpFeatures) cycleSet(names []string) (int, error) {
	var set struct{ Locks []wire.Lease }
	// Without a wait, the daemon would take the locks one after another.
	if err := h.post("/v1/acquire-many", object{"names": names, "wait_ms": runWait.Milliseconds()}, &set); err != nil {
		return 0, err
	}
	var ids []string
	for _, lease := range set.Locks {
		ids = append(ids, lease.ID)
	}
	return len(ids), h.post("/v1/release-many", object{"ids": ids}, nil)
}

func (h httpFeatures) once(key, text string) (string, error) {
	var run struct {
		State, Result string
		Lease         wire.Lease
	}
	if err := h.post("/v1/once/begin", object{"key": key}, &run); err != nil || run.State == "done" {
		return run.Result, err
	}
	return text, h.post("/v1/once/finish", object{"id": run.Lease.ID, "result": text}, nil)
}

func (h httpFeatures) job(name string) (bool, error) {
	minimum := jobMinimum.Milliseconds()
	state := object{"hold_at_least_ms": minimum}
	var lease wire.Lease
	if err := h.post("/v1/acquire", object{"name": name, "hold_at_least_ms": minimum, "job": state}, &lease); err != nil {
		return false, err
	}
	state["outcome"] = "succeeded"
	return lease.Name == name, h.post("/v1/release", object{"id": lease.ID, "delay_ms": minimum, "job": state}, nil)
}

func (h httpFeatures) list(prefix string) (n int, _ error) {
	query := url.Values{"prefix": {prefix}}
	for {
		page, err := h.listPage(query)
		n += len(page.Locks)
		if err != nil || page.Next == "" {
			return n, err
		}
		query.Set("cursor", page.Next)
	}
}

func (h httpFeatures) listPage(query url.Values) (page wire.LockList, _ error) {
	response, err := h.http.Get(h.base + "/v1/locks?" + query.Encode())
	if err != nil {
		return page, err
	}
	defer response.Body.Close() //nolint:errcheck // read-only
	if response.StatusCode != http.StatusOK {
		return page, fmt.Errorf("/v1/locks: %s", response.Status)
	}
	err = json.NewDecoder(response.Body).Decode(&page)
	return page, err
}
