package server

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/wire"
	"github.com/holdfast-go/holdfast/once"
)

func TestHoldLimitSurvivesRestartsAndSpansReplicas(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		opts := tenants()
		opts.AccessTokens[1].Limits.Locks = 2
		store := newStore()
		a := newDaemon(t, store, opts).as("shop")
		const shared = `{"name":"shop/1","limit":-1}`
		first := a.post(200, "/v1/acquire", shared)
		a.post(200, "/v1/acquire", shared)
		b := newDaemon(t, store, opts).as("shop")
		for _, d := range []*daemon{a, b} {
			equal(t, "names the limit", strings.Contains(d.post(429, "/v1/acquire", shared).text, "max-locks"), true)
		}
		a.as("admin").post(200, "/v1/acquire", shared)
		b.post(204, "/v1/release", `{"id":%q}`, first.ID)
		a.post(200, "/v1/acquire", shared)
	})
}

func TestResultLimits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		opts := tenants()
		opts.Limits.ResultMiB = 1
		store := newStore()
		a := newDaemon(t, store, opts).as("shop")
		a.post(422, "/v1/once/begin", `{"prefix":"shop/","key":"k","retention_ms":3e12}`)
		a.post(422, "/v1/results/swap", `{"key":"shop/k","value":"eA==","ttl_ms":3e12}`)
		run := a.post(200, "/v1/once/begin", `{"prefix":"shop/","key":"k"}`).Run
		a.post(204, "/v1/once/finish", `{"id":%q,"result":"%s"}`, run.ID, strings.Repeat("x", 950<<10))
		b := newDaemon(t, store, opts).as("shop")
		for _, d := range []*daemon{a, b} {
			equal(t, "code", d.post(429, "/v1/once/begin", `{"prefix":"shop/","key":"next"}`).Code, "full")
			equal(t, "state", d.post(200, "/v1/once/begin", `{"prefix":"shop/","key":"k"}`).State, "done")
		}
		a.as("bank").post(200, "/v1/once/begin", `{"prefix":"bank/","key":"k"}`)
		a.as("admin").post(200, "/v1/once/begin", `{"key":"k"}`)
		b.post(200, "/v1/once/forget", `{"prefix":"shop/","key":"k"}`)
		a.post(200, "/v1/once/begin", `{"prefix":"shop/","key":"next"}`)
	})
}

func TestForgottenResultsStillCountForAWhile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		opts := tenants()
		opts.Limits.ResultMiB = 1
		d := newDaemon(t, newStore(), opts).as("shop")
		const key = `{"prefix":"shop/","key":"k"}`
		for range 2 {
			run := d.post(200, "/v1/once/begin", key).Run
			d.post(204, "/v1/once/finish", `{"id":%q,"result":"%s"}`, run.ID, strings.Repeat("x", 600<<10))
			equal(t, "state", d.post(200, "/v1/once/begin", key).State, "done")
			d.post(200, "/v1/once/forget", key)
		}
		equal(t, "names the limit", strings.Contains(d.post(429, "/v1/once/begin", key).text, "max-result-mib"), true)
		d.as("bank").post(200, "/v1/once/begin", `{"prefix":"bank/","key":"k"}`)
		time.Sleep(time.Minute)
		d.post(200, "/v1/once/begin", key)
	})
}

func TestForbiddenNamesAreCounted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newDaemon(t, newStore(), tenants()).as("shop")
		d.post(403, "/v1/acquire", `{"name":"bank/1"}`)
		conn := d.dialRESP()
		conn.expect("AUTH shop", "OK")
		conn.expect("LOCK bank/1", ".*permission denied.*")
		equal(t, "rejections", fmt.Sprint(d.Rejections()), "[{shop forbidden 2}]")
	})
}

func TestWaitsLeaveRoomForRenewals(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newDaemon(t, newStore(), &Options{MaxConnections: 20})
		lease := d.post(200, "/v1/acquire", `{"name":"a"}`)
		for range 60 {
			_, disconnect := d.start("/v1/acquire", `{"name":"a","wait_ms":60000}`)
			defer disconnect()
		}
		equal(t, "rejections", d.Rejections()[0], Rejection{Caller: "local", Reason: "waits", Count: 45})
		d.post(200, "/v1/renew", `{"id":%q}`, lease.ID)
	})
}

func TestRESPAuthenticationCannotBeProlonged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newDaemon(t, newStore(), tenants())
		guesser := d.dialRESP()
		for range 3 {
			guesser.expect("AUTH wrong", "WRONGPASS .*")
		}
		guesser.expectReply("EOF")

		l := newPipeListener()
		go d.ServeRESP(l)
		conn := l.dial()
		defer conn.Close()
		conn.Write([]byte("*"))
		replies := 0
		for range 10 {
			time.Sleep(4 * time.Second)
			conn.Write([]byte("1\r\n$4\r\nPING\r\n*")) // ends with the first byte of the next command
			if _, err := conn.Read(make([]byte, 1000)); err == nil {
				replies++
			}
		}
		equal(t, "replies before the deadline", replies, 2)
	})
}

func TestListsArePagedAcrossReplicas(t *testing.T) {
	store := newStore()
	const count = 600
	for i := range count {
		r := &driver.Request{Name: fmt.Sprintf("%04d", i), Owner: driver.NewOwner(), Limit: 1, TTL: time.Hour}
		_, err := store.Acquire(t.Context(), r)
		must(t, err)
		_, err = store.results.CompareAndSwap(t.Context(), "r/"+r.Name, "", strings.Repeat("x", 4096), time.Hour)
		must(t, err)
	}
	a := newDaemon(t, store, nil)
	b := newDaemon(t, store, nil)
	a.get(422, "/v1/locks?cursor=garbage")
	listed := 0
	var cursor string
	for _, d := range []*daemon{a, a, b, a, b, b} {
		var page wire.LockList
		must(t, json.Unmarshal([]byte(d.get(200, "/v1/locks?prefix=0&limit=100&cursor="+cursor).text), &page))
		for _, lock := range page.Locks {
			equal(t, "name", lock.Name, fmt.Sprintf("%04d", listed))
			listed++
		}
		cursor = page.Next
	}
	equal(t, "locks", listed, count)
	equal(t, "last cursor", cursor, "")

	// The records exceed the size of a page.
	first := a.get(200, "/v1/results/scan?prefix=r/&limit=1000000")
	equal(t, "more", strings.Contains(first.text, `"more":true`), true)
	results, err := once.ResultsOf(t.Context(), openClient(t, "holdfast://"+listen(t, a.Handler())).Store())
	must(t, err)
	scanned := 0
	for _, err := range results.Scan(t.Context(), "r/") {
		must(t, err)
		scanned++
	}
	equal(t, "records", scanned, count)
}

func TestResponsesHaveAWriteDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newDaemon(t, newStore(), nil)
		l := newPipeListener()
		defer l.Close()
		go http.Serve(l, d.Handler())
		for _, path := range []string{"/v1/locks", "/v1/events", "/openapi.json", "/overview", "/unknown"} {
			conn := l.dial()
			fmt.Fprintf(conn, "GET %s HTTP/1.1\r\nHost: localhost\r\n\r\n", path)
			time.Sleep(time.Minute)
			if n, _ := conn.Read(make([]byte, 1)); n > 0 {
				t.Errorf("%s: the daemon was still sending after a minute", path)
			}
			conn.Close()
		}
	})
}
