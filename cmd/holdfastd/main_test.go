package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/drivertest"
	"github.com/holdfast-go/holdfast/internal/testserver"
	"github.com/holdfast-go/holdfast/internal/testserver/certtest"
	"github.com/holdfast-go/holdfast/server"
	"github.com/holdfast-go/holdfast/store/daemonlock"
)

// asDaemon tells this test binary to be holdfastd.
const asDaemon = "HOLDFASTD_TEST_DAEMON"

func TestMain(m *testing.M) {
	if os.Getenv(asDaemon) != "" {
		main()
		return
	}
	drivertest.Main(m, func(url string, _ time.Duration) (driver.Store, error) {
		return daemonlock.OpenStore(context.Background(), url)
	})
}

// process is a holdfastd, which ends with its test.
type process struct {
	t       testing.TB
	address string
	args    []string
	cmd     *exec.Cmd
}

func startDaemon(t testing.TB, args ...string) *process {
	t.Helper()
	address := testserver.Addr(testserver.FreePort())
	dir, err := testserver.TempDir("holdfastd") // in memory, since a busy disk takes seconds
	if err != nil {
		t.Fatal(err)
	}
	p := &process{t: t, address: address, args: append([]string{"--listen", address, "--data", dir}, args...)}
	p.start()
	t.Cleanup(func() {
		p.kill()
		_ = os.RemoveAll(dir)
	})
	return p
}

func (p *process) start() {
	p.cmd = exec.Command(os.Args[0], p.args...)
	p.cmd.Env = append(os.Environ(), asDaemon+"=1")
	p.cmd.Stderr = os.Stderr
	p.cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL, Setpgid: true}
	if err := p.cmd.Start(); err != nil {
		p.t.Fatal(err)
	}
	for begin := time.Now(); ; driver.SleepJitter(context.Background(), 10*time.Millisecond) {
		if answer, err := http.Get("http://" + p.address + "/healthz"); err == nil {
			_, _ = io.Copy(io.Discard, answer.Body)
			if answer.Body.Close(); answer.StatusCode < 500 { // 400 if it wants TLS
				return
			}
		}
		if time.Since(begin) > 30*time.Second {
			p.t.Fatal("holdfastd does not answer")
		}
	}
}

func (p *process) kill() {
	_ = p.cmd.Process.Kill()
	_ = p.cmd.Wait()
}

func (p *process) signal(s syscall.Signal) {
	if err := p.cmd.Process.Signal(s); err != nil {
		p.t.Error(err)
	}
}

func TestSuite(t *testing.T) {
	p := startDaemon(t)
	drivertest.Run(t, drivertest.Server{
		URL: "holdfast://" + p.address, TTL: 4 * time.Second, // a busy machine renews late
		Pause: func() func() {
			p.signal(syscall.SIGSTOP)
			return func() { p.signal(syscall.SIGCONT) }
		},
		Restart: func() {
			p.kill()
			p.start()
		},
	})
}

// lock is the answer to an acquire or a renewal.
type lock struct {
	ID     string `json:"id"`
	TTL    int64  `json:"ttl_ms"`
	Waited int64  `json:"waited_ms"`
}

// post sends a request, until the daemon answers, and tells until when a lock may be trusted.
func (p *process) post(path string, body map[string]any) (status int, l lock, until time.Time) {
	text, _ := json.Marshal(body)
	for p.t.Context().Err() == nil {
		sent := time.Now()
		answer, err := http.Post("http://"+p.address+path, "application/json", bytes.NewReader(text))
		if err != nil {
			driver.SleepJitter(p.t.Context(), 20*time.Millisecond)
			continue
		}
		_ = json.NewDecoder(answer.Body).Decode(&l)
		answer.Body.Close()
		return answer.StatusCode, l, sent.Add(time.Duration(l.TTL+l.Waited) * time.Millisecond)
	}
	return 0, l, time.Time{}
}

// each runs f for so many names, some at once.
func each(n int, f func(i int, name string)) {
	var next atomic.Int64
	var wg sync.WaitGroup
	for range 32 {
		wg.Go(func() {
			for i := int(next.Add(1)) - 1; i < n; i = int(next.Add(1)) - 1 {
				f(i, "kill/"+strconv.Itoa(i))
			}
		})
	}
	wg.Wait()
}

// After kill -9 and a restart, nobody gets a name that another still trusts, and who renews keeps it.
func TestKilledWithAThousandLocks(t *testing.T) {
	const locks = 1000
	p := startDaemon(t, "--ttl", "6s")
	ids, trusted := make([]string, locks), make([]time.Time, locks)
	take := func(i int, name string) {
		status, l, until := p.post("/v1/acquire", map[string]any{"name": name, "wait_ms": 60_000})
		if status != http.StatusOK || time.Now().Before(trusted[i]) {
			t.Errorf("%s: status %d, %v before its holder's time was over", name, status, time.Until(trusted[i]))
		}
		ids[i], trusted[i] = l.ID, until
	}
	each(locks, take)
	p.kill()
	p.start()
	each(locks/2, func(i int, name string) {
		if time.Now().After(trusted[i]) {
			return // this machine is slow
		}
		status, _, until := p.post("/v1/renew", map[string]any{"id": ids[i]})
		if status != http.StatusOK {
			t.Errorf("renewal of %s after the restart: status %d", name, status)
		}
		trusted[i] = until
	})
	each(locks, take)
}

// Somebody who asks for too much, and never ends what he sends, does not keep others from being served.
func TestFlood(t *testing.T) {
	p := startDaemon(t, "--max-locks", "300")
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	for i := range 100 {
		conn, err := net.Dial("tcp", p.address)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		_, _ = io.WriteString(conn, "POST /v1/acquire HTTP/1.1\r\nHost: localhost\r\nContent-Length: 100\r\n"[:40+i%20])
		wg.Go(func() {
			for ctx.Err() == nil {
				r, _ := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+p.address+"/v1/acquire",
					strings.NewReader(`{"name":"flood","wait_ms":1000}`))
				if answer, err := http.DefaultClient.Do(r); err == nil {
					answer.Body.Close()
				}
			}
		})
	}
	for i := range 20 {
		status, l, _ := p.post("/v1/acquire", map[string]any{"name": "other/" + strconv.Itoa(i)})
		released, _, _ := p.post("/v1/release", map[string]any{"id": l.ID})
		if status != http.StatusOK || released != http.StatusNoContent {
			t.Errorf("beside a flood: %d and %d", status, released)
		}
	}
	cancel()
	wg.Wait()
}

// A daemon waits for its store, here another daemon, and goes on when it comes back.
func TestStoreComesLater(t *testing.T) {
	below := startDaemon(t)
	below.kill()
	up := make(chan *process)
	go func() { up <- startDaemon(t, "--store", "holdfast://"+below.address) }()
	below.start()
	p := <-up
	_, l, _ := p.post("/v1/acquire", map[string]any{"name": "a"})
	below.kill()
	below.start()
	if status, _, _ := p.post("/v1/renew", map[string]any{"id": l.ID}); status != http.StatusOK {
		t.Errorf("renewal after the store came back: status %d", status)
	}
	if status, _, _ := below.post("/v1/acquire", map[string]any{"name": "a"}); status != http.StatusLocked {
		t.Errorf("the store gives the name to another: status %d", status)
	}
}

// A handle outlives its client and the daemon.
func TestHandle(t *testing.T) {
	p := startDaemon(t)
	var handle string
	for step := range 3 {
		locks, err := daemonlock.Open(t.Context(), "holdfast://"+p.address, nil)
		if err != nil {
			t.Fatal(err)
		}
		var lease *holdfast.Lease
		if step == 0 {
			lease, err = locks.Acquire(t.Context(), "a")
		} else {
			lease, err = locks.Adopt(t.Context(), handle)
		}
		if err == nil && step < 2 {
			handle, err = lease.Detach(t.Context())
		} else if err == nil {
			err = lease.Release()
		}
		if err = errors.Join(err, locks.Close()); err != nil {
			t.Fatalf("client %d: %v", step+1, err)
		}
		p.kill()
		p.start()
	}
}

func TestTokensAndTLS(t *testing.T) {
	dir := t.TempDir()
	certs, err := certtest.New(dir, "server")
	if err != nil {
		t.Fatal(err)
	}
	secret, line, err := server.NewAccessToken("shop", server.RoleUser, "shop/")
	if err == nil {
		err = os.WriteFile(dir+"/tokens", []byte(line), 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
	p := startDaemon(t, "--listen", dir+"/socket", "--tokens", dir+"/tokens",
		"--tls-cert", certs.File("server.crt"), "--tls-key", certs.File("server.key"))
	rest := "@" + p.address + "?ca=" + certs.File("ca.crt")
	_, err = daemonlock.Open(t.Context(), "holdfasts://:wrong"+rest, nil)
	if err == nil || errors.Is(err, holdfast.ErrUnavailable) {
		t.Errorf("a wrong token: %v", err)
	}
	t.Setenv("KEY", secret)
	for _, url := range []string{"holdfasts://:" + secret + rest, "holdfast+unix://" + dir + "/socket?password_env=KEY"} {
		locks, err := daemonlock.Open(t.Context(), url, nil)
		if err != nil {
			t.Fatal(err)
		}
		lease, err := locks.Acquire(t.Context(), "shop/1")
		if err != nil {
			t.Fatal(err)
		}
		if err = errors.Join(lease.Release(), locks.Close()); err != nil {
			t.Error(err)
		}
	}
}

func TestRefusedAtTheStart(t *testing.T) {
	p := startDaemon(t)
	for _, args := range [][]string{
		{"--listen", "0.0.0.0:0"}, {"--redis-listen", ":0"}, {"--tokens", "/none"}, {"--store", "x://"}, p.args[2:4],
	} {
		cmd := exec.Command(os.Args[0], append([]string{"--listen", "127.0.0.1:0", "--data", t.TempDir()}, args...)...)
		cmd.Env = append(os.Environ(), asDaemon+"=1")
		if out, err := cmd.CombinedOutput(); err == nil || !strings.HasPrefix(string(out), "holdfastd: ") {
			t.Errorf("%v: %v %s", args, err, out)
		}
	}
}

// Who comes when there are too many connections is told so, and is served when others have ended.
func TestConnections(t *testing.T) {
	redis := testserver.Addr(testserver.FreePort())
	p := startDaemon(t, "--redis-listen", redis, "--max-connections", "3")
	for _, c := range []struct{ address, request, answer, refusal string }{
		{p.address, "GET /healthz HTTP/1.1\r\nHost: localhost\r\n\r\n", "HTTP/1.1 200", "HTTP/1.1 503"},
		{redis, "*1\r\n$4\r\nPING\r\n", "+PONG", "-ERR max number of clients"},
	} {
		ask := func() (conn net.Conn, served bool) {
			conn, err := net.Dial("tcp", c.address)
			if err != nil {
				t.Fatal(err)
			}
			_, _ = io.WriteString(conn, c.request)
			answer := make([]byte, 1000)
			n, _ := conn.Read(answer)
			served = strings.HasPrefix(string(answer[:n]), c.answer)
			if !served && !strings.HasPrefix(string(answer[:n]), c.refusal) {
				t.Fatalf("%q", answer[:n])
			}
			return conn, served
		}
		var all [4]net.Conn
		var served bool
		for i := range all {
			all[i], served = ask()
		}
		if served {
			t.Errorf("%s serves a fourth connection", c.address)
		}
		for _, conn := range all {
			conn.Close()
		}
		for !served {
			all[0], served = ask()
			all[0].Close()
		}
	}
}
