//go:build integration

package main

import (
	"bufio"
	"context"
	"crypto/rand"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/testserver"
	"github.com/holdfast-go/holdfast/internal/testserver/redistest"
	"github.com/holdfast-go/holdfast/internal/wire"
	"github.com/holdfast-go/holdfast/once"
	"github.com/holdfast-go/holdfast/server"
	"github.com/holdfast-go/holdfast/store/daemonlock"
)

// An attackSize is how much the attackers ask of all daemons together.
type attackSize struct {
	connections int           // for the anonymous flood
	waits       int           // for the greedy tenant, in addition to its other connections
	writers     int           // for each attack on the store
	quotaMiB    int           // of the embedded store
	duration    time.Duration // the attacks also last until each has been refused
}

func TestHostileTenantsAndFloodAffectNoOneElse(t *testing.T) {
	testIsolation(t, attackSize{connections: 100, waits: 90, writers: 3, quotaMiB: 32, duration: 4 * time.Second},
		"--max-connections=100", "--max-locks=120")
}

// testIsolation runs all attacks at once, beside a well-behaved tenant, on stores that one tenant could easily fill.
func testIsolation(t *testing.T, size attackSize, args ...string) {
	embeddedArgs := append([]string{fmt.Sprint("--quota-mib=", size.quotaMiB)}, args...)
	t.Run("standalone", func(t *testing.T) {
		s := newSiege(t, size, false)
		s.keepsHistory = true
		s.run(newDaemon(t, embeddedArgs...))
	})
	t.Run("Redis", func(t *testing.T) {
		redis, err := redistest.Start("--maxmemory", "16mb", "--maxmemory-policy", "noeviction")
		must(t, err)
		t.Cleanup(redis.Close)
		newSiege(t, size, true).run(newDaemon(t, append([]string{"--store", redis.URL()}, args...)...))
	})
	t.Run("cluster", func(t *testing.T) {
		members, _ := newCluster(t, embeddedArgs...)
		s := newSiege(t, size, true)
		s.keepsHistory = true
		s.run(members...)
	})
}

// tenantPrefixes has the prefix of each access token. A hostile tenant has one token for each kind of attack, because
// the first limit that it reached would otherwise protect the store from the rest.
var tenantPrefixes = map[string]string{
	"good": "good/", "hoarder": "hoard/", "greedy": "hoard/", "filler": "fill/", "churner": "churn/",
}

// A siege is one run of the attacks.
type siege struct {
	t            *testing.T
	size         attackSize
	keepsHistory bool        // the store is etcd
	tls          *tls.Config // nil for plaintext
	secrets      map[string]string
	targets      []*target

	ctx       context.Context // canceled when the attacks end
	attackers sync.WaitGroup
}

// A target is a daemon and the address of its Redis port.
type target struct {
	*process
	redis string
}

func newSiege(t *testing.T, size attackSize, useTLS bool) *siege {
	s := &siege{t: t, size: size, secrets: map[string]string{}}
	if useTLS {
		s.tls = &tls.Config{InsecureSkipVerify: true}
	}
	return s
}

func (s *siege) run(daemons ...*process) {
	t := s.t
	s.start(daemons)
	began := time.Now()
	var rounds atomic.Int64
	stopWork := s.work(&rounds)
	defer stopWork()

	ctx, stopAttacks := context.WithCancel(t.Context())
	s.ctx = ctx
	defer s.attackers.Wait()
	defer stopAttacks()
	if !s.keepsHistory {
		s.replayLargeResult()
	}
	s.churn()
	s.fillStore()
	s.takeConnections()
	s.flood()

	refusals := []string{
		`caller="" reason=unauthenticated`, "caller=greedy reason=connections", "caller=hoarder reason=holds",
		"caller=filler reason=retention",
		"caller=filler reason=(result|written)_bytes", // on etcd, which comes first depends on the other attackers
	}
	if s.keepsHistory {
		refusals = append(refusals, "caller=churner reason=written_bytes")
	}
	end := time.Now().Add(s.size.duration)
	s.await(func() bool { return time.Now().After(end) }, "the attacks to last long enough")
	for _, refusal := range refusals {
		pattern := regexp.MustCompile(refusal)
		logged := func(d *target) bool { return pattern.MatchString(readFile(t, d.Log)) }
		s.await(func() bool { return slices.ContainsFunc(s.targets, logged) }, refusal)
	}
	for range 3 {
		before := rounds.Load()
		s.await(func() bool { return rounds.Load() > before }, "the well-behaved tenant to make progress")
	}
	for _, d := range s.targets {
		s.checkLog(readFile(t, d.Log), time.Since(began))
	}
	t.Logf("the well-behaved tenant made %d rounds in %v", rounds.Load(), time.Since(began).Round(time.Second))
}

// await polls rarely, because the attacks leave little CPU time. It ends the test once anything has gone wrong.
func (s *siege) await(condition func() bool, what string) {
	s.t.Helper()
	// At full size on two cores, an attacker needs about four minutes to reach its limit on a cluster.
	deadline := time.Now().Add(5*s.size.duration + 2*testserver.WaitTimeout)
	for !condition() {
		if s.t.Failed() || time.Now().After(deadline) {
			s.t.Fatal("stopped waiting for", what)
		}
		testserver.Sleep(100 * time.Millisecond)
	}
}

func (s *siege) start(daemons []*process) {
	t := s.t
	var lines []string
	for name, prefix := range tenantPrefixes {
		secret, line, err := server.NewAccessToken(name, server.RoleAdmin, prefix)
		must(t, err)
		s.secrets[name] = secret
		lines = append(lines, line)
	}
	tokens := t.TempDir() + "/tokens"
	writeFile(t, tokens, strings.Join(lines, "\n"))
	args := []string{"--tokens", tokens}
	if s.tls != nil {
		certs := newCertificates(t)
		args = append(args, "--tls-cert", certs+"/tls.crt", "--tls-key", certs+"/tls.key")
	}
	for _, p := range daemons {
		d := &target{p, testserver.Addr(testserver.FreePort())}
		p.args = slices.Concat(p.args, args, []string{"--redis-listen", d.redis})
		must(t, p.Start())
		s.targets = append(s.targets, d)
	}
	for _, d := range s.targets {
		waitFor(t, "a daemon to grant locks", func() bool {
			_, reply := s.client("good", d).do(t.Context(), "/v1/acquire", `{"name":"good/ready","limit":-1}`)
			return strings.Contains(reply, `"token"`)
		})
	}
}

var rejectionLine = regexp.MustCompile(`caller=\S+ reason=\S+`)

func (s *siege) checkLog(log string, elapsed time.Duration) {
	for _, unwanted := range []string{"caller=good reason=", "defragmenting"} {
		if strings.Contains(log, unwanted) {
			s.t.Errorf("the log contains %q", unwanted)
		}
	}
	minutes := int(elapsed/time.Minute) + 1
	rejections := map[string]int{}
	others := 0
	for line := range strings.Lines(log) {
		if strings.Contains(line, "request rejected") {
			rejections[rejectionLine.FindString(line)]++
		} else if !strings.Contains(line, "component=etcd") { // those depend on the machine's load
			others++
		}
	}
	for kind, lines := range rejections {
		if lines > 5*minutes {
			s.t.Errorf("%d log lines with %s in %v", lines, kind, elapsed)
		}
	}
	if others > 100*minutes {
		s.t.Errorf("%d other log lines in %v", others, elapsed)
	}
}

// work holds one lock throughout, and makes rounds of requests, until stop is called.
func (s *siege) work(rounds *atomic.Int64) (stop func()) {
	t := s.t
	var hosts []string
	for _, d := range s.targets {
		hosts = append(hosts, d.Addr())
	}
	url := "holdfast://:" + s.secrets["good"] + "@" + strings.Join(hosts, ",")
	if s.tls != nil {
		url = strings.Replace(url, "holdfast", "holdfasts", 1) + "?tls=skip-verify"
	}
	locks, err := daemonlock.Open(t.Context(), url, &holdfast.Options{Prefix: "good/"})
	must(t, err)
	lease, err := locks.Acquire(t.Context(), "long")
	must(t, err)
	results, err := once.ResultsOf(t.Context(), locks.Store())
	must(t, err)
	runner := &once.Runner{Locks: locks, Results: results}

	ctx, cancel := context.WithCancel(t.Context())
	var worker sync.WaitGroup
	worker.Go(func() {
		for driver.SleepJitter(ctx, 50*time.Millisecond) {
			round := int(rounds.Load())
			if err := s.makeRound(runner, s.targets[round%len(s.targets)]); err != nil {
				t.Errorf("the well-behaved tenant got an error in round %d: %v", round, err)
				return
			}
			rounds.Add(1)
		}
	})
	return func() {
		cancel()
		worker.Wait()
		if err := lease.Release(); err != nil {
			t.Errorf("the well-behaved tenant lost its lock: %v", err)
		}
		locks.Close()
	}
}

// makeRound uses the connections of runner, and then new ones to d, as a process that has just started would.
func (s *siege) makeRound(runner *once.Runner, d *target) error {
	ctx, cancel := context.WithTimeout(s.t.Context(), testserver.WaitTimeout)
	defer cancel()
	key := rand.Text()
	for range 2 { // the repetition fails if there was no room for the result
		_, err := once.Do(ctx, runner, key, func(context.Context) (string, error) { return strings.Repeat("r", 500), nil })
		if err != nil {
			return err
		}
	}

	good := s.client("good", d)
	good.transport.DisableKeepAlives = true
	for _, path := range []string{"/livez", "/metrics", "/v1/locks"} {
		if status, reply := good.do(ctx, path, ""); status != http.StatusOK {
			return fmt.Errorf("%s has status %d: %.300s", path, status, reply)
		}
	}

	conn, err := good.dial(ctx, d.redis)
	if err != nil {
		return err
	}
	defer conn.Close()
	replies := bufio.NewReader(conn)
	fmt.Fprint(conn, command("AUTH", good.secret), command("LOCK", "good/"+key, "WAIT", "30000"),
		command("UNLOCK", "good/"+key))
	for _, want := range []string{"+OK", "$", "", "+OK"} { // the token takes two lines
		reply, err := replies.ReadString('\n')
		if err != nil || !strings.HasPrefix(reply, want) {
			return fmt.Errorf("the Redis port replied %q, %w", reply, err)
		}
	}
	return nil
}

func command(args ...string) string {
	text := fmt.Sprintf("*%d\r\n", len(args))
	for _, arg := range args {
		text += fmt.Sprintf("$%d\r\n%s\r\n", len(arg), arg)
	}
	return text
}

// A client is one tenant's access to one daemon.
type client struct {
	*target
	secret    string
	dialer    net.Dialer
	tls       *tls.Config
	transport *http.Transport
}

func (s *siege) client(tenant string, d *target) *client {
	c := &client{target: d, secret: s.secrets[tenant], tls: s.tls}
	if tenant == "good" {
		// Until a connection has authenticated, only its address tells it from the flood.
		c.dialer.LocalAddr = &net.TCPAddr{IP: net.IPv4(127, 0, 0, 2)}
	}
	// Requests would be streams of one connection if the daemon agreed to HTTP/2.
	c.transport = &http.Transport{DialContext: c.dialTCP, TLSClientConfig: s.tls.Clone(), ForceAttemptHTTP2: true}
	return c
}

// dialTCP returns a connection that is reset when closed. Otherwise the attacks would leave every port in TIME_WAIT.
func (c *client) dialTCP(ctx context.Context, network, address string) (net.Conn, error) {
	conn, err := c.dialer.DialContext(ctx, network, address)
	if err != nil {
		return nil, err
	}
	conn.(*net.TCPConn).SetLinger(0)
	return conn, nil
}

// do sends body with POST, or a GET if it is empty. The status is 0 if there was no response.
func (c *client) do(ctx context.Context, path, body string) (status int, reply string) {
	method := http.MethodPost
	if body == "" {
		method = http.MethodGet
	}
	scheme := "https://"
	if c.tls == nil {
		scheme = "http://"
	}
	request, _ := http.NewRequestWithContext(ctx, method, scheme+c.Addr()+path, strings.NewReader(body))
	request.Header.Set("Authorization", "Bearer "+c.secret)
	return readResponse(c.transport.RoundTrip(request))
}

// dial returns a connection that is closed when ctx is done. It uses TLS if the daemon does.
func (c *client) dial(ctx context.Context, address string) (net.Conn, error) {
	conn, err := c.dialTCP(ctx, "tcp", address)
	if err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, func() { conn.Close() })
	if c.tls == nil {
		return conn, nil
	}
	return tls.Client(conn, c.tls), nil
}

// occupy sends text, and returns when the daemon has closed the connection.
func (c *client) occupy(ctx context.Context, address, text string) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	if conn, err := c.dial(ctx, address); err == nil {
		io.WriteString(conn, text)
		io.Copy(io.Discard, conn)
	}
}

// repeat spreads n attackers over the daemons. Each calls attack until the siege ends, with the given pause.
func (s *siege) repeat(n int, tenant string, pause time.Duration, attack func(*client)) {
	for i := range n {
		c := s.client(tenant, s.targets[i%len(s.targets)])
		s.attackers.Go(func() {
			defer c.transport.CloseIdleConnections()
			for driver.SleepJitter(s.ctx, pause) {
				attack(c)
			}
		})
	}
}

// flood attacks both ports without an access token.
func (s *siege) flood() {
	const partialHandshake = "\x16\x03\x01\x02\x00\x01"
	// Together, these exceed the room that the daemon has for connections beyond its limit.
	for _, stalled := range []string{"", partialHandshake} {
		for _, address := range []func(*client) string{(*client).Addr, func(c *client) string { return c.redis }} {
			s.repeat(s.size.connections/4+300, "", 2*time.Second, func(c *client) {
				c.tls = nil
				c.occupy(s.ctx, address(c), stalled)
			})
		}
	}
	n := s.size.connections / 100
	for _, request := range []string{"GET // HTTP/1.1\r\nHost: localhost\r\n\r\n", "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"} {
		s.repeat(n, "", time.Second, func(c *client) { c.occupy(s.ctx, c.Addr(), request) })
	}
	s.repeat(n, "", time.Second, func(c *client) { c.do(s.ctx, "/v1/events", "") })
	s.repeat(n, "", time.Second, func(c *client) {
		c.occupy(s.ctx, c.redis, strings.Repeat(command("AUTH", "guess"), 100))
	})
}

// takeConnections ties up connections and memory with requests that do not end.
func (s *siege) takeConnections() {
	for _, d := range s.targets {
		s.client("greedy", d).do(s.ctx, "/v1/acquire", `{"name":"hoard/held","ttl_ms":86400000}`)
	}
	// The shorter its TTL, the more often a waiter writes to the store.
	s.repeat(s.size.waits, "greedy", time.Second, func(c *client) {
		c.do(s.ctx, "/v1/acquire", `{"name":"hoard/held","ttl_ms":2000,"wait_ms":60000}`)
	})
	s.repeat(s.size.waits/4, "greedy", time.Second, func(c *client) { c.do(s.ctx, "/v1/events", "") })
	// These alone exceed the tenant's share of one daemon, because a small etcd refuses most of its waits.
	s.repeat(s.size.connections/4, "greedy", time.Second, func(c *client) {
		c.occupy(s.ctx, s.targets[0].redis, command("AUTH", c.secret))
	})
	s.repeat(s.size.writers, "greedy", 100*time.Millisecond, func(c *client) {
		c.do(s.ctx, "/v1/acquire", `{"name":"hoard/shared","limit":-1,"ttl_ms":86400000}`)
	})
	s.repeat(s.size.writers*3/2, "hoarder", time.Second, func(c *client) {
		if conn, err := c.dial(s.ctx, c.Addr()); err == nil {
			fmt.Fprintf(conn, "GET /v1/locks?limit=1000000 HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer %s\r\n\r\n",
				c.secret)
			driver.SleepJitter(s.ctx, 20*time.Second) // without reading the response
			conn.Close()
		}
	})
}

func longName() string { return strings.Repeat("n", 950) + rand.Text() }

// politeness keeps an attacker that is refused at once from using up the CPU time that it shares with the daemons.
const politeness = 10 * time.Millisecond

// fillStore adds holds and results that stay.
func (s *siege) fillStore() {
	s.repeat(s.size.writers, "hoarder", politeness, func(c *client) {
		c.do(s.ctx, "/v1/acquire", fmt.Sprintf(`{"name":"hoard/%s","ttl_ms":86400000}`, longName()))
	})
	result := strings.Repeat("x", 1e6)
	s.repeat(s.size.writers, "filler", 10*politeness, func(c *client) {
		for _, retention := range []string{"3e12", "0"} {
			_, reply := c.do(s.ctx, "/v1/once/begin",
				fmt.Sprintf(`{"prefix":"fill/","key":%q,"retention_ms":%s}`, rand.Text(), retention))
			var run struct{ Lease wire.Lease }
			if json.Unmarshal([]byte(reply), &run) == nil && run.Lease.ID != "" {
				c.do(s.ctx, "/v1/once/finish", fmt.Sprintf(`{"id":%q,"result":%q}`, run.Lease.ID, result))
			}
		}
	})
}

// replayLargeResult fills the buffers of a Redis server, which count toward its memory.
func (s *siege) replayLargeResult() {
	large := wire.SwapRequest{Key: "fill/large", Value: make([]byte, 1e6), TTL: 3_600_000}
	body, _ := json.Marshal(large)
	s.client("filler", s.targets[0]).do(s.ctx, "/v1/results/swap", string(body))
	s.repeat(1, "filler", time.Second, func(c *client) {
		var readers sync.WaitGroup
		for range 16 {
			readers.Go(func() { c.do(s.ctx, "/v1/results/load?key=fill/large", "") })
		}
		readers.Wait()
	})
}

// churn writes as much as it can while keeping little.
func (s *siege) churn() {
	acquire := func(c *client) (id string) {
		_, reply := c.do(s.ctx, "/v1/acquire", fmt.Sprintf(`{"name":"churn/%s","ttl_ms":600000}`, longName()))
		var lease wire.Lease
		_ = json.Unmarshal([]byte(reply), &lease) // a refusal leaves the ID empty
		return lease.ID
	}
	var held wire.RenewManyRequest
	first := s.client("churner", s.targets[0])
	defer first.transport.CloseIdleConnections()
	for range 100 {
		held.IDs = append(held.IDs, acquire(first))
	}
	renewals, _ := json.Marshal(held)
	s.repeat(s.size.writers, "churner", 10*politeness, func(c *client) { c.do(s.ctx, "/v1/renew-many", string(renewals)) })
	s.repeat(s.size.writers, "churner", politeness, func(c *client) {
		c.do(s.ctx, "/v1/release", fmt.Sprintf(`{"id":%q}`, acquire(c)))
	})
	s.repeat(s.size.writers, "churner", politeness, func(c *client) {
		// No store refuses to replace a small value with one of the same size.
		swap := wire.SwapRequest{Key: "churn/" + longName(), TTL: 1000}
		for status := http.StatusOK; status == http.StatusOK; {
			swap.Old = swap.Value
			swap.Value = []byte(rand.Text() + strings.Repeat("x", 4000))
			body, _ := json.Marshal(swap)
			status, _ = c.do(s.ctx, "/v1/results/swap", string(body))
		}
	})
	s.repeat(len(s.targets), "churner", politeness, func(c *client) {
		c.do(s.ctx, "/v1/release", fmt.Sprintf(`{"name":"churn/1","request_id":%q,"unanswered":true}`, rand.Text()))
		c.do(s.ctx, "/v1/once/purge", fmt.Sprintf(`{"prefix":"churn/%s"}`, longName()))
	})
}
