package helper

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/netcall"
	"github.com/holdfast-go/holdfast/internal/callinfo"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/store/anystore"
)

func TestBadSettingsNameTheRemedy(t *testing.T) {
	for _, test := range []struct {
		settings   fields
		kind, text string
	}{
		{fields{"protocol": 99}, "other", "version 99 of the helper protocol"},
		{fields{"protocol": 99, "url": 1}, "other", "the same release"},
		{fields{"protocol": 99}, "other", "restart the application"},
		{fields{"timeout_ms": "soon"}, "invalid", "timeout_ms"},
		{fields{"url": "localhost:6379"}, "invalid", "redis://"},
		{fields{"url": "redis://:secret@host:port"}, "invalid", "check the address"},
		{fields{"url": "memory://"}, "invalid", "FakeClient"},
		{fields{"url": "http://a/locks,http://b"}, "invalid", "same scheme and path"},
		{fields{"url": "http://:secret@a"}, "invalid", "holdfast or holdfasts"},
		{fields{"url": "http://a,b"}, "invalid", "host and port"},
		{fields{"access_token": "secret"}, "invalid", "credentials in its URL"},
		{fields{"fake": true, "prefix": "\n"}, "invalid", "prefix"},
	} {
		run(t, test.settings, func(a *app) {
			a.open = anystore.OpenStore
			for _, op := range []string{"lock", "inspect"} {
				if f := a.fail(a.call(op, "a"), test.kind, test.text); strings.Contains(f.Message, "secret@") {
					a.Errorf("message %q has the password", f.Message)
				}
			}
			a.succeed(a.call("close", ""))
		})
	}
}

func TestURLsOfDaemons(t *testing.T) {
	for given, want := range map[string]string{
		"holdfasts://a,b?ca=ca.pem\n":       "holdfasts://a,b?ca=ca.pem",
		"http://a:4653/, http://[::1]":      "holdfast://a:4653,[::1]:80",
		"https://a/locks,https://b:1/locks": "holdfasts://a:443,b:1/locks",
	} {
		run(t, fields{"url": given, "access_token": "given", "default_access_token": "default"}, func(a *app) {
			a.open = func(ctx context.Context, url string, _ time.Duration) (holdfast.Store, error) {
				if token := callinfo.OpenOptionsOf(ctx).AccessToken; url != want || token != "given" {
					a.Errorf("opened %q with the token %q, want %q with the given one", url, token, want)
				}
				return a.faults, nil
			}
			a.hold("lock", "a")
		})
	}
}

// Without the warning, a wrong URL would look like a held lock.
func TestStoreThatNeverRespondsIsAnOutageAndIsLoggedOnce(t *testing.T) {
	run(t, nil, func(a *app) {
		a.open = func(context.Context, string, time.Duration) (holdfast.Store, error) {
			time.Sleep(driver.RequestTimeout)
			return nil, fmt.Errorf("%w: dial store:6379: timeout", driver.ErrUnavailable)
		}
		a.fail(a.call("lock", "a", noWait), "unavailable", "store:6379")
		if warning := a.expect(0, "log").Message; !strings.Contains(warning, "store:6379") {
			a.Errorf("warning = %q, want one that names the store", warning)
		}

		a.fail(a.call("lock", "a", fields{"wait_ms": 30_000}), "unavailable", "store:6379")
		for _, e := range a.pending(0) {
			if e.Event == "log" {
				a.Errorf("got a second warning, %q", e.Message)
			}
		}
	})
}

// The store's other clients go on using it, so the application must not go ahead without its lock.
func TestStoreAtItsConnectionLimitIsNoOutage(t *testing.T) {
	run(t, nil, func(a *app) {
		a.open = func(context.Context, string, time.Duration) (holdfast.Store, error) {
			return nil, netcall.OpenError(fmt.Errorf("%w: too many connections", driver.ErrRefused))
		}
		a.fail(a.call("lock", "a", noWait), "unavailable/refused", "too many connections")
	})
}

func TestStoreIsOpenedAgainAfterAFailure(t *testing.T) {
	run(t, fields{"url": "holdfast://a", "default_access_token": "secret"}, func(a *app) {
		errs := make(chan error, 1)
		a.open = func(context.Context, string, time.Duration) (holdfast.Store, error) {
			err := <-errs
			errs <- err
			return a.faults, err
		}
		errs <- netcall.OpenError(driver.ErrDenied)
		a.fail(a.call("lock", "a"), "other", "access denied")
		<-errs
		errs <- driver.ErrUnavailable
		a.fail(a.call("lock", "a", noWait), "unavailable", "check the address")
		waiting := a.call("lock", "a")
		time.Sleep(time.Minute)
		<-errs
		errs <- nil
		a.expect(waiting, "granted")
	})
}

func TestStoreWithOneTTLSaysHowToSetIt(t *testing.T) {
	run(t, nil, func(a *app) {
		a.faults.InfoFunc = storetest.WithInfo(a.store, func(i *driver.Info) { i.MinTTL, i.MaxTTL = ttl, ttl }).Info
		a.fail(a.call("lock", "a", fields{"ttl_ms": 10_000}), "invalid", "add ttl=10s to the store's URL")
		a.hold("lock", "a")
	})
}

func TestBadCallFailsAlone(t *testing.T) {
	run(t, nil, func(a *app) {
		held := a.hold("lock", "held")
		a.fail(a.call("lock", ""), "invalid", "name")
		if f := a.fail(a.call("lock", strings.Repeat("x", 1<<20)), "invalid", "name"); len(f.Message) > 2000 {
			a.Errorf("the message for a huge name has %d bytes", len(f.Message))
		}
		a.fail(a.call("lock", "a", fields{"label": 5}), "invalid", "label: expected a value of type string, not number")
		a.fail(a.call("lock", "a", fields{"ttl_ms": 1e300}), "invalid", "TTL")
		a.fail(a.call("lock", "a", fields{"client": 2}), "other", "closed")
		a.fail(a.call("lock_all", ""), "invalid", "names")
		a.fail(a.call("adopt", "", fields{"handle": "nonsense"}), "invalid", "handle")
		a.fail(a.call("dance", "a"), "other", "the same release")
		a.fail(a.call("lose", "held"), "other", "unknown operation")
		set := a.call("lock_all", "", fields{"names": []string{"a", "a"}})
		a.fail(set, "invalid", "only once")
		a.fail(set+1, "invalid", "only once")
		a.send("end", fields{"id": 12345})
		a.end(held)
	})
}

func TestMalformedLineEndsTheSessionButFreesNoLock(t *testing.T) {
	run(t, nil, func(a *app) {
		a.hold("lock", "a")
		a.write("{\n")
		if err := <-a.exited; err == nil || !strings.Contains(err.Error(), "malformed") {
			a.Errorf("serve = %v, want the reason", err)
		}
		a.expectLock("a", 1, 0)
	})
}

func TestEndOfInput(t *testing.T) {
	run(t, nil, func(a *app) {
		working := []string{"a", "once/working", "daily"}
		a.hold("lock", "a")
		torn := a.hold("once", "working")
		a.hold("job", "daily", daily)
		released, stored := a.hold("lock", "released"), a.hold("once", "stored")
		a.holdElsewhere("held")
		a.call("lock", "held")
		a.expectLock("held", 1, 1)
		time.Sleep(ttl/3 - 2*time.Second)

		a.frozen.Store(true)
		a.write(a.line("end", fields{"id": released}) + a.line("end", fields{"id": stored, "result": 1}))
		a.write(fmt.Sprintf(`{"op":"end","id":%d,"result":12`, torn))
		a.exit()
		if renewals := a.faults.Renewals.Load(); renewals > 0 {
			a.Errorf("%d renewals after the end of the input", renewals)
		}
		a.expectLock("held", 1, 0)
		a.expectLock("released", 0, 0)
		for _, name := range working {
			a.expectLock(name, 1, 0)
		}
		for _, run := range a.runs() {
			if run.Done != (run.Key == "stored") {
				a.Errorf("run = %+v, want only the one that has ended to be done", run)
			}
		}
	})
}

func TestExitDoesNotWaitForASilentStore(t *testing.T) {
	run(t, nil, func(a *app) {
		id := a.hold("once", "k")
		a.store.SetDown(true)
		a.send("end", fields{"id": id})
		a.takes(exitTimeout, a.exit)
	})
}

func TestCloseFreesNoLockAndSparesOtherClients(t *testing.T) {
	run(t, nil, func(a *app) {
		second := fields{"client": 2}
		a.send("open", second, fields{"protocol": protocolVersion, "fake": true})
		kept, abandoned := a.hold("lock", "a", second), a.hold("lock", "a")
		a.succeed(a.call("close", ""))
		a.fail(abandoned, "lost", "")
		a.expectLock("a", 1, 0)
		if closes := a.faults.Closes.Load(); closes != 1 {
			a.Errorf("the store was closed %d times, want once", closes)
		}
		a.fail(a.call("lock", "b"), "other", "closed")
		a.expect(kept, "extended")
		a.end(kept)
	})
}
