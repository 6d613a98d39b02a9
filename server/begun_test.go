package server

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/once"
)

// newIdleDaemon returns a daemon that has made the requests of its startup.
func newIdleDaemon(t *testing.T, store *smallStore) *daemon {
	d := newDaemon(t, store, tenants()).as("admin")
	d.post(200, "/v1/once/forget", `{"key":"other"}`) // opens the result store
	time.Sleep(time.Second)
	return d
}

// requestsOf returns the number of requests that the store gets during f.
func (s *smallStore) requestsOf(f func()) int64 {
	before := s.requests.Load()
	f()
	return s.requests.Load() - before
}

func (d *daemon) beginRun(key string) (id string) {
	d.t.Helper()
	response := d.post(200, "/v1/once/begin", `{"key":%q}`, key)
	equal(d.t, "state", response.State, "started")
	return response.Run.ID
}

func (d *daemon) finishRun(status int, id, result string) {
	d.t.Helper()
	d.post(status, "/v1/once/finish", `{"id":%q,"result":%s}`, id, result)
}

func (d *daemon) wantResult(key, want string) {
	d.t.Helper()
	equal(d.t, "result", string(d.post(200, "/v1/once/begin", `{"key":%q}`, key).Result), want)
}

func TestRunsMakeAsFewRequestsAsInGo(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := newSmallStore()
		d := newIdleDaemon(t, store)
		locks, err := holdfast.New(store, nil)
		must(t, err)
		defer locks.Close()
		results, err := once.ResultsOf(t.Context(), store)
		must(t, err)
		inGo := store.requestsOf(func() {
			runner := &once.Runner{Locks: locks, Results: results}
			_, err := once.Do(t.Context(), runner, "go", func(context.Context) (int, error) { return 1, nil })
			must(t, err)
		})

		const runs = 100 // all in progress at once
		throughDaemon := store.requestsOf(func() {
			var ids []string
			for i := range runs {
				ids = append(ids, d.beginRun(fmt.Sprint(i)))
			}
			for _, id := range ids {
				d.finishRun(204, id, "1")
			}
		})
		equal(t, "requests", throughDaemon, runs*inGo)
	})
}

// The daemon that began a run remembers its record, which another daemon changes before the finish.
func TestFinishAfterRecordHasChanged(t *testing.T) {
	for name, test := range map[string]func(a, b *daemon, id string){
		"retried begin": func(a, b *daemon, id string) {
			b.post(200, "/v1/once/begin", `{"key":"k","request_id":"r"}`)
			a.finishRun(204, id, "1")
			b.wantResult("k", "1")
		},
		"finished": func(a, b *daemon, id string) {
			b.finishRun(204, id, "1")
			a.finishRun(204, id, "2")
			a.wantResult("k", "1")
		},
		"finished before a retraction": func(a, b *daemon, id string) {
			b.finishRun(204, id, "1")
			a.post(204, "/v1/once/finish", `{"id":%q,"no_effect":true}`, id)
			a.wantResult("k", "1")
		},
		"forgotten": func(a, b *daemon, id string) {
			b.post(200, "/v1/once/forget", `{"key":"k"}`)
			a.finishRun(410, id, "1")
			a.beginRun("k")
		},
		"superseded": func(a, b *daemon, id string) {
			time.Sleep(time.Minute)
			next := b.beginRun("k")
			a.finishRun(410, id, "1")
			b.finishRun(204, next, "2")
			a.wantResult("k", "2")
		},
		"finish of the next run": func(a, b *daemon, id string) {
			time.Sleep(time.Minute)
			a.finishRun(204, b.beginRun("k"), "2")
			a.finishRun(410, id, "1")
			a.wantResult("k", "2")
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				a, b := newReplicas(t, nil)
				test(a, b, a.post(200, "/v1/once/begin", `{"key":"k","request_id":"r"}`).Run.ID)
			})
		})
	}
}

func TestFinishAfterRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := newStore()
		before := newDaemon(t, store, nil)
		id := before.beginRun("k")
		must(t, before.Close())
		after := newDaemon(t, store, nil)
		after.finishRun(204, id, "1")
		after.wantResult("k", "1")
	})
}

func TestTenantsDoNotShareRememberedRecords(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := newSmallStore()
		d := newIdleDaemon(t, store)
		const begin = `{"prefix":"%s/","key":"k","request_id":"r"}`
		ids := map[string]string{}
		for _, tenant := range []string{"shop", "bank"} {
			ids[tenant] = d.as(tenant).post(200, "/v1/once/begin", begin, tenant).Run.ID
		}
		d.as("bank").finishRun(403, ids["shop"], "1")
		for tenant, id := range ids {
			result := `"` + tenant + `"`
			requests := store.requestsOf(func() { d.as(tenant).finishRun(204, id, result) })
			equal(t, "requests for the write and the release", requests, 2)
			equal(t, "result", string(d.as(tenant).post(200, "/v1/once/begin", begin, tenant).Result), result)
		}
	})
}
