//go:build integration

package main

import (
	"bufio"
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/internal/testserver"
	"github.com/holdfast-go/holdfast/internal/wire"
	"github.com/holdfast-go/holdfast/once"
	"github.com/holdfast-go/holdfast/server"
	"github.com/holdfast-go/holdfast/store/daemonlock"
)

// An attackSize is how much of each resource the attackers ask for.
type attackSize struct{ connections, holds, waits int }

func TestHostileTenantAndFloodAffectNoOneElse(t *testing.T) {
	testIsolation(t, attackSize{connections: 400, holds: 300, waits: 150}, "--max-connections=400", "--max-locks=250")
}

func testIsolation(t *testing.T, size attackSize, args ...string) {
	t.Helper()
	secrets := map[string]string{}
	var lines []string
	for _, name := range []string{"good", "evil"} {
		secret, line, err := server.NewAccessToken(name, server.RoleUser, name+"/")
		must(t, err)
		secrets[name] = secret
		lines = append(lines, line)
	}
	tokens := t.TempDir() + "/tokens"
	writeFile(t, tokens, strings.Join(lines, "\n"))
	p := startDaemon(t, append(args, "--tokens", tokens, "--quota-mib=64")...)
	good := &peer{p, secrets["good"]}
	evil := &peer{p, secrets["evil"]}
	defer good.work()()
	check := func(attack string) {
		t.Helper()
		for _, path := range []string{"/livez", "/metrics", "/v1/locks"} {
			if status, body := good.do(path, ""); status != http.StatusOK {
				t.Errorf("%s: %s has status %d: %.200s", attack, path, status, body)
			}
		}
	}

	closeAll := evil.open(size.connections, "GET // HTTP/1.1\r\nHost: localhost\r\n\r\n", true)
	check("anonymous requests")
	closeAll()
	closeAll = evil.open(size.connections+1500, "", false)
	check("silent connections")
	closeAll()
	closeAll = evil.open(size.connections, evil.request("/v1/events", ""), true)
	check("streams")
	closeAll()

	evil.fillResults()
	check("results")

	var attempts sync.WaitGroup
	for range size.waits {
		attempts.Go(func() { evil.do("/v1/acquire", `{"name":"evil/shared","limit":-1,"ttl_ms":86400000}`) })
	}
	check("single attempts")
	attempts.Wait()

	const workers = 20 // few enough to stay within the limit on connections
	for range workers {
		attempts.Go(func() {
			for range size.holds / workers {
				evil.do("/v1/acquire", fmt.Sprintf(`{"name":"evil/%s","ttl_ms":86400000}`, longName()))
			}
		})
	}
	attempts.Wait()
	check("holds")

	defer evil.open(25, evil.request("/v1/locks?limit=1000000", ""), false)()
	defer evil.open(size.waits, evil.request("/v1/acquire", `{"name":"evil/once/held","wait_ms":60000}`), false)()
	check("waits and unread responses")

	log := readFile(t, p.Log)
	for _, resource := range []string{"streams", "retention", "result_bytes", "holds"} {
		if !strings.Contains(log, "caller=evil reason="+resource) {
			t.Errorf("the log does not show that the hostile tenant reached its limit on %s", resource)
		}
	}
	if strings.Contains(log, "caller=good reason=") {
		t.Error("the well-behaved tenant was rejected")
	}
}

func longName() string { return fmt.Sprint(strings.Repeat("n", 950), rand.Text()) }

// A peer makes each request on a new connection, as a process that has just started would.
type peer struct {
	*process
	secret string
}

// request returns the text of a POST request, or of a GET request if body is empty.
func (p *peer) request(path, body string) string {
	method := http.MethodPost
	if body == "" {
		method = http.MethodGet
	}
	return fmt.Sprintf("%s %s HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer %s\r\nContent-Length: %d\r\n\r\n%s",
		method, path, p.secret, len(body), body)
}

func (p *peer) do(path, body string) (status int, reply string) {
	conn, err := net.Dial("tcp", p.Addr())
	if err != nil {
		return 0, err.Error()
	}
	defer conn.Close()
	conn.SetDeadline(time.Now().Add(testserver.WaitTimeout))
	fmt.Fprint(conn, p.request(path, body))
	return readResponse(http.ReadResponse(bufio.NewReader(conn), nil))
}

// open sends text on each of n connections, and leaves them open.
func (p *peer) open(n int, text string, awaitReplies bool) (closeAll func()) {
	var conns []net.Conn
	for range n {
		conn := send(p.t, p.Addr(), text)
		if awaitReplies {
			receive(conn)
		}
		conns = append(conns, conn)
	}
	return func() {
		for _, conn := range conns {
			conn.Close()
		}
	}
}

// fillResults takes a lock to wait for later, and then tries to fill the store with results.
func (p *peer) fillResults() {
	p.do("/v1/acquire", `{"name":"evil/once/held","ttl_ms":86400000}`)
	result := strings.Repeat("x", 1_000_000)
	for i := range 62 {
		for _, retention := range []string{"3e12", "0"} {
			status, body := p.do("/v1/once/begin", fmt.Sprintf(`{"prefix":"evil/","key":"%d","retention_ms":%s}`, i, retention))
			var run struct{ Lease *wire.Lease }
			if status == http.StatusOK && json.Unmarshal([]byte(body), &run) == nil && run.Lease != nil {
				p.do("/v1/once/finish", fmt.Sprintf(`{"id":%q,"result":"%s"}`, run.Lease.ID, result))
				break
			}
		}
	}
}

// work holds one lock, and stores results under another, until stop is called.
func (p *peer) work() (stop func()) {
	t := p.t
	client, err := daemonlock.Open(t.Context(), "holdfast://:"+p.secret+"@"+p.Addr(), &holdfast.Options{Prefix: "good/"})
	must(t, err)
	lease, err := client.Acquire(t.Context(), "long")
	must(t, err)
	results, err := once.ResultsOf(t.Context(), client.Store())
	must(t, err)
	stopped := make(chan struct{})
	var wg sync.WaitGroup
	wg.Go(func() {
		for i := 0; ; i++ {
			ctx, cancel := context.WithTimeout(t.Context(), testserver.WaitTimeout)
			err := client.Do(ctx, "short", func(ctx context.Context) error {
				_, err := results.CompareAndSwap(ctx, fmt.Sprint("good/", i), "", "result", time.Minute)
				return err
			})
			cancel()
			if err != nil {
				t.Errorf("the well-behaved tenant got an error: %v", err)
				return
			}
			select {
			case <-stopped:
				return
			case <-time.After(50 * time.Millisecond):
			}
		}
	})
	return func() {
		close(stopped)
		wg.Wait()
		if err := lease.Release(); err != nil {
			t.Errorf("the well-behaved tenant lost its lock: %v", err)
		}
		client.Close()
	}
}
