package redislock_test

import (
	"context"
	"errors"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/testserver"
	"github.com/holdfast-go/holdfast/internal/testserver/certtest"
	"github.com/holdfast-go/holdfast/internal/testserver/redistest"
)

func opened(t *testing.T, url string) driver.Store {
	t.Helper()
	s, err := open(url, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.Close() })
	return s
}

func request(owner string, wait bool) *driver.Request {
	return &driver.Request{Name: "job", Owner: owner, Label: "x", TTL: time.Minute, Wait: wait}
}

func acquired(t *testing.T, s driver.Store, r *driver.Request) *driver.Hold {
	t.Helper()
	var h *driver.Hold
	until(t, "the lock", func() (err error) {
		h, err = s.Acquire(t.Context(), r)
		return err
	})
	return h
}

// until repeats a call while the server is away.
func until(t *testing.T, what string, call func() error) {
	t.Helper()
	var err error
	if e := testserver.WaitFor(what, func() bool {
		err = call()
		return !errors.Is(err, driver.ErrUnavailable)
	}); err != nil || e != nil {
		t.Fatalf("%s: %v, %v", what, err, e)
	}
}

// failover proves that a lock, its waiter and the order of tokens are kept when another server takes over.
func failover(t *testing.T, url string, to func() error) {
	s, other := opened(t, url), opened(t, url)
	h := acquired(t, s, request("a", false))
	next := make(chan *driver.Hold, 1)
	go func() { next <- acquired(t, other, request("b", true)) }()
	queued(t, s)
	if err := to(); err != nil {
		t.Fatal(err)
	}
	until(t, "renewal", func() error { return s.Renew(t.Context(), []*driver.Hold{h})[0] })
	until(t, "release", func() error { return s.Release(t.Context(), h, 0) })
	if after := <-next; after.Token <= h.Token {
		t.Errorf("token %d after %d", after.Token, h.Token)
	}
}

func queued(t *testing.T, s driver.Store) {
	t.Helper()
	if err := testserver.WaitFor("a waiter", func() bool {
		for r := range s.List(t.Context(), "job", true) {
			return len(r.Waiters) == 1
		}
		return false
	}); err != nil {
		t.Fatal(err)
	}
}

// A server that is full lets holders go on.
func TestFullServer(t *testing.T) {
	server := started[*redistest.Server](t)(redistest.Start())
	s := opened(t, server.URL())
	h := acquired(t, s, request("a", false))
	next := make(chan *driver.Hold, 1)
	go func() { next <- acquired(t, s, request("b", true)) }()
	queued(t, s)
	if _, err := server.Do("CONFIG", "SET", "maxmemory", "1"); err != nil {
		t.Fatal(err)
	}
	if err := s.Renew(t.Context(), []*driver.Hold{h})[0]; err != nil {
		t.Error(err)
	}
	if err := s.Release(t.Context(), h, 0); err != nil {
		t.Error(err)
	}
	_, err := server.Do("CONFIG", "SET", "maxmemory", "0")
	if err != nil {
		t.Error(err)
	}
	<-next
}

// Keys that somebody deletes by hand are lost locks, and what is left of them harms nobody.
func TestDeletedByHand(t *testing.T) {
	server := started[*redistest.Server](t)(redistest.Start())
	s := opened(t, server.URL())
	for _, contended := range []bool{false, true} {
		h := acquired(t, s, request("a", false))
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan struct{})
		if contended {
			go func() {
				defer close(done)
				_, _ = s.Acquire(ctx, request("b", true))
			}()
			queued(t, s)
			cancel()
			<-done
		}
		cancel()
		keys, err := server.Do("KEYS", "holdfast:*:lock:job")
		if err != nil {
			t.Fatal(err)
		}
		if _, err := server.Do("DEL", keys); err != nil {
			t.Fatal(err)
		}
		next := acquired(t, s, request("c", false))
		if _, err := s.Acquire(t.Context(), request("d", false)); !errors.Is(err, driver.ErrHeld) {
			t.Errorf("beside c: %v", err)
		}
		reader := request("e", false)
		reader.Limit = -1
		if _, err := s.Acquire(t.Context(), reader); !errors.Is(err, driver.ErrHeld) {
			t.Errorf("a reader beside c: %v", err)
		}
		if err := s.Renew(t.Context(), []*driver.Hold{h})[0]; !errors.Is(err, driver.ErrLost) {
			t.Errorf("renewal after DEL: %v", err)
		}
		if err := s.Release(t.Context(), next, 0); err != nil {
			t.Error(err)
		}
	}
}

// A message that calls an owner to a place which it had before, and lost, gives it nothing.
func TestOldCall(t *testing.T) {
	server := started[*redistest.Server](t)(redistest.Start())
	s := opened(t, server.URL())
	first := acquired(t, s, request("a", false))
	waiter := request("b", true)
	next := make(chan *driver.Hold, 1)
	go func() {
		h, _ := s.Acquire(t.Context(), waiter)
		next <- h
	}()
	queued(t, s)
	channel, err := server.Do("PUBSUB", "CHANNELS", "holdfast:*")
	if err != nil {
		t.Fatal(err)
	}
	before, _ := server.Do("INFO", "commandstats")
	if heard, err := server.Do("PUBLISH", channel, waiter.Owner+" 1"); err != nil || heard != "1" {
		t.Fatal(heard, err)
	}
	if err := testserver.WaitFor("that the waiter asks again", func() bool {
		now, _ := server.Do("INFO", "commandstats")
		return scripts(now) != scripts(before)
	}); err != nil {
		t.Error(err)
	}
	select {
	case h := <-next:
		t.Fatalf("it has %v, which another holds", h)
	default:
	}
	if err := s.Release(t.Context(), first, 0); err != nil {
		t.Error(err)
	}
	if h := <-next; h == nil || h.Token <= first.Token {
		t.Errorf("%v after %v", h, first)
	}
}

// scripts finds how many scripts have run.
func scripts(stats string) string {
	return regexp.MustCompile(`cmdstat_evalsha:calls=\d+`).FindString(stats)
}

// A server that comes back without its data has lost all locks, and its tokens still grow, also if its clock has
// been set back.
func TestLostData(t *testing.T) {
	server := started[*redistest.Server](t)(redistest.Start())
	s := opened(t, server.URL())
	h := acquired(t, s, request("a", false))
	if err := server.Restart(); err != nil {
		t.Fatal(err)
	}
	until(t, "a renewal that tells of the loss", func() error {
		if err := s.Renew(t.Context(), []*driver.Hold{h})[0]; !errors.Is(err, driver.ErrLost) {
			return errors.Join(err, errors.New("not lost"))
		}
		return nil
	})
	next := acquired(t, s, request("b", false))
	counter, err := server.Do("KEYS", "holdfast:*:token")
	if err != nil || next.Token <= h.Token {
		t.Fatalf("token %d after %d, %v", next.Token, h.Token, err)
	}
	const future = 8_000_000_000_000_000
	if _, err := server.Do("SET", counter, "8000000000000000"); err != nil || s.Release(t.Context(), next, 0) != nil {
		t.Fatal(err)
	}
	if last := acquired(t, s, request("c", false)); last.Token != future+1 {
		t.Errorf("token %d after %d", last.Token, future)
	}
}

// Open tells what is wrong with a server, and nothing secret.
func TestOpenRefuses(t *testing.T) {
	server := started[*redistest.Server](t)(redistest.Start(append(locker,
		"--maxmemory", "100mb", "--maxmemory-policy", "allkeys-lru")...))
	replica := started[*redistest.Server](t)(redistest.StartReplica(server))
	node := started[*redistest.Server](t)(redistest.Start("--cluster-enabled", "yes"))
	addr := server.Addr()
	if _, err := server.Do("ACL", "SETUSER", "mute", "on", ">secret", "~*", "+@all", "-publish"); err != nil {
		t.Fatal(err)
	}
	for url, want := range map[string]string{
		replica.URL():                         "replica: use its master, " + addr,
		node.URL():                            "redis+cluster://",
		"redis://locker:secret@" + addr:       "WRONGPASS",
		"redis://mute:secret@" + addr:         "a lock was tried: ",
		"redis://" + addr + "/x?db=2&y=1":     `more than one database; unknown parameter "y"`,
		"redis://127.0.0.1:1":                 "refused",
		"redis+sentinel://" + addr + "/main":  "unknown command 'SENTINEL'",
		"redis+sentinel://" + addr:            "name of the master is missing",
		"rediss://" + addr + "?ca=/none&db=1": "/none",
	} {
		_, err := open(url, 0)
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "secret") {
			t.Errorf("%s: %v, want %s", url, err, want)
		}
	}
	if w := opened(t, server.URL()).Info().Warnings; len(w) != 3 {
		t.Errorf("warnings: %q", w)
	}
}

func TestTLS(t *testing.T) {
	ca, err := certtest.New(t.TempDir(), "server", "client")
	if err != nil {
		t.Fatal(err)
	}
	files := &redistest.TLS{Cert: ca.File("server.crt"), Key: ca.File("server.key"), CA: ca.File("ca.crt")}
	query := "?ca=" + ca.File("ca.crt") + "&cert=" + ca.File("client.crt") + "&key=" + ca.File("client.key")
	server := started[*redistest.Server](t)(redistest.StartTLS(files))
	acquired(t, opened(t, "rediss://"+server.TLSAddr()+query), request("a", false))
	if _, err := open("rediss://"+server.TLSAddr(), 0); err == nil || !strings.Contains(err.Error(), "certificate") {
		t.Error(err)
	}
	sentinels := started[*redistest.Replicated](t)(redistest.StartSentinelTLS(files, locker...))
	url := strings.Replace(sentinels.URL(), "//", "//locker:p%40ss@", 1) + query
	acquired(t, opened(t, url), request("a", false))
}
