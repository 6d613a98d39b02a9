//go:build integration

package clients_test

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"time"

	"github.com/holdfast-go/holdfast/internal/wire"
)

// A caller must be able to tell a refusal from an outage, and a pause from a free lock.
func refusalsAndPausesAreVisible(s *scenario) {
	d := s.connect()
	for _, code := range []string{"", wire.CodeRefused, wire.CodePaused, wire.CodeDenied} {
		url := s.proxy(onEvery("/v1/acquire", problem(http.StatusServiceUnavailable, code)))
		d.call(success, "open", fields{"urls": []string{url}})
		s.equal("code", d.call("unavailable", "acquire", s.lock, noWait).Code, code)
	}

	d.call(success, "open", fields{"urls": []string{servers.first.url()}})
	d.call(success, "acquire", s.lock, fields{"hold_at_least_ms": time.Hour.Milliseconds()})
	lock := d.call(success, "inspect", named(s.name))
	s.equal("pause", lock.Paused, (*wire.Pause)(nil))
	s.equal("released", lock.Holders[0].Released, false)
	d.call(success, "release")
	s.equal("released", d.call(success, "inspect", named(s.name)).Holders[0].Released, true)

	pause := &wire.Pause{Reason: "the server was restarted", Remaining: 30_000}
	url := s.proxy(onEvery("/v1/lock", func(w http.ResponseWriter, _ *http.Request, _ http.Handler) {
		w.Header().Set("Content-Type", "application/json")
		none := []wire.Contender{}
		json.NewEncoder(w).Encode(wire.Lock{Name: s.name, Holders: none, Waiters: none, Paused: pause})
	}))
	d.call(success, "open", fields{"urls": []string{url}})
	s.equal("pause", d.call(success, "inspect", named(s.name)).Paused, pause)
}

// A client ignores the fields of a response that it does not know.
func wireCanGrow(s *scenario) {
	d := s.connect(s.proxy(func(w http.ResponseWriter, r *http.Request, daemon http.Handler) {
		recorded := httptest.NewRecorder()
		daemon.ServeHTTP(recorded, r)
		var response fields
		if json.Unmarshal(recorded.Body.Bytes(), &response) != nil {
			w.WriteHeader(recorded.Code)
			return
		}
		response["added_later"] = fields{"list": []int{1}}
		w.Header().Set("Content-Type", recorded.Header().Get("Content-Type"))
		w.WriteHeader(recorded.Code)
		json.NewEncoder(w).Encode(response)
	}))
	s.begin(d)
	d.call(success, "return", fields{"result": "paid"})
	s.equal("reply", d.call(success, "once", s.key), reply{Result: "paid"})

	_, release := s.rival(1)
	d.call("held", "acquire", s.lock, noWait)
	d.call("held", "acquire", s.lock, fields{"wait_ms": 100})
	release()
	d.call(success, "acquire", s.lock)
	d.call(success, "adopt", d.detach())
	d.call(success, "inspect", named(s.name))
	d.call(success, "release")
	d.enter("run_job", s.other("/job").lock, fields{"hold_at_least_ms": 100})
	d.call(success, "return")
}
