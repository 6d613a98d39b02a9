package server

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"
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
