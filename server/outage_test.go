package server

import (
	"fmt"
	"net/http"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// wantUnavailable checks that a request fails with an outage after the given time, or up to 0.3 s later.
func (d *daemon) wantUnavailable(after time.Duration, path, body string) {
	d.t.Helper()
	start := time.Now()
	r := d.postAny(path, "%s", body)
	took := time.Since(start)
	if r.status != http.StatusServiceUnavailable || r.Code != "" || took < after || took > after+300*time.Millisecond {
		d.t.Errorf("%s %s: %s after %v, want an outage after %v", path, body, r.text, took, after)
	}
}

func TestRequestsEndWithTheirWaitInLongOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := newStore()
		d := newDaemon(t, replicatedStore{store}, nil)
		withResults := newDaemon(t, store, nil)
		store.SetDown(true)
		d.wantUnavailable(3*time.Second, "/v1/acquire", `{"name":"a"}`)
		withResults.wantUnavailable(3*time.Second, "/v1/once/begin", `{"key":"a"}`)

		var crowd sync.WaitGroup
		for _, wait := range []time.Duration{0, time.Millisecond, time.Second, 5 * time.Second} {
			for _, extra := range []string{``, `,"request_id":"` + wait.String() + `"`} {
				options := fmt.Sprintf(`"wait_ms":%d%s`, wait.Milliseconds(), extra)
				crowd.Go(func() { d.wantUnavailable(wait, "/v1/acquire", `{"name":"a",`+options+`}`) })
				crowd.Go(func() { d.wantUnavailable(wait, "/v1/acquire", `{"name":"b","limit":3,`+options+`}`) })
				crowd.Go(func() { withResults.wantUnavailable(wait, "/v1/once/begin", `{"key":"a",`+options+`}`) })
			}
		}
		crowd.Wait()

		store.SetDown(false)
		d.post(http.StatusOK, "/v1/acquire", `{"name":"c"}`)
	})
}

func TestIdleDaemonLearnsOfLongOutageFromItsProbes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := newStore()
		d := newDaemon(t, store, nil)
		store.SetDown(true)
		time.Sleep(time.Minute)
		d.wantUnavailable(0, "/v1/acquire", `{"name":"a"}`)
	})
}

func TestRestartAfterLongOutageFailsNoRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := newStore()
		d := newDaemon(t, store, nil)
		store.SetDown(true)
		d.wantUnavailable(3*time.Second, "/v1/acquire", `{"name":"a"}`)
		store.SetDown(false)
		d.post(http.StatusOK, "/v1/acquire", `{"name":"a"}`)

		store.SetDown(true)
		time.AfterFunc(300*time.Millisecond, func() { store.SetDown(false) })
		d.post(http.StatusOK, "/v1/acquire", `{"name":"b"}`)
	})
}

func TestPauseAfterLongOutageIsStillRetried(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := newStore()
		d := newDaemon(t, store, nil)
		store.SetDown(true)
		d.wantUnavailable(3*time.Second, "/v1/acquire", `{"name":"a"}`)
		store.SetDown(false)
		store.Pause(2 * time.Second)
		d.post(http.StatusOK, "/v1/acquire", `{"name":"a"}`)
	})
}
