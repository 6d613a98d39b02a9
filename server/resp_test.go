package server

import (
	"bufio"
	"context"
	"fmt"
	"net"
	"runtime"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-go/holdfast/holdfasttest"
)

// respBubble runs a test in a synctest bubble, with a function that connects.
func respBubble(t *testing.T, o *Options, test func(t *testing.T, store *holdfasttest.Store, dial func() *respClient)) {
	synctest.Test(t, func(t *testing.T) {
		store := holdfasttest.New()
		s, err := New(store, o)
		if err != nil {
			t.Fatal(err)
		}
		defer s.Close()
		test(t, store, func() *respClient { return connect(t, s) })
	})
}

func connect(t *testing.T, s *Server) *respClient {
	here, there := net.Pipe()
	go s.serveConn(s.ctx, there)
	t.Cleanup(func() { here.Close() })
	return &respClient{t, here, bufio.NewReader(here)}
}

type respClient struct {
	testing.TB
	net.Conn
	in *bufio.Reader
}

func (c *respClient) send(words ...string) {
	b := fmt.Appendf(nil, "*%d\r\n", len(words))
	for _, w := range words {
		b = fmt.Appendf(b, "$%d\r\n%s\r\n", len(w), w)
	}
	if _, err := c.Write(b); err != nil {
		c.Error(err)
	}
}

// reply reads a reply as text: nil is "-", and a list is in brackets.
func (c *respClient) reply() string {
	line, err := c.in.ReadString('\n')
	if err != nil {
		return err.Error()
	}
	line = strings.TrimSpace(line)
	n, _ := strconv.Atoi(line[1:])
	switch line[0] {
	case '$':
		if n < 0 {
			return "-"
		}
		line, _ = c.in.ReadString('\n')
		return strings.TrimSpace(line)
	case '%', '*':
		if line[0] == '%' {
			n *= 2
		}
		var all []string
		for range n {
			all = append(all, c.reply())
		}
		return fmt.Sprint(all)
	case '_':
		return "-"
	}
	return line[1:]
}

// want sends a request, and expects a reply, of which "…" leaves out the end; "#" is any token.
func (c *respClient) want(request, reply string) {
	c.Helper()
	c.send(strings.Fields(request)...)
	c.wantReply(reply)
}

func (c *respClient) wantReply(reply string) {
	c.Helper()
	got := c.reply()
	_, notToken := strconv.Atoi(got)
	prefix, cut := strings.CutSuffix(reply, "…")
	if got == reply || cut && strings.HasPrefix(got, prefix) || reply == "#" && notToken == nil {
		return
	}
	c.Errorf("%q, not %q", got, reply)
}

func TestRESP(t *testing.T) {
	respBubble(t, nil, func(t *testing.T, _ *holdfasttest.Store, dial func() *respClient) {
		a, b := dial(), dial()
		a.want("ping", "PONG")
		a.want("PING x", "x")
		a.want("CLIENT SETNAME job-7", "OK")
		a.send("LOCK", "a")
		token := a.reply()
		if n, err := strconv.Atoi(token); err != nil || n == 0 {
			t.Error(token)
		}
		time.Sleep(time.Hour) // it is renewed
		a.want("CHECK a", token)
		a.want("LOCK a", "INVALID this connection has…")
		b.want("LOCK a", "-")
		b.want("LOCK a wait 20", "-")
		b.want("CHECK a", "LOST…")
		b.want("UNLOCK a", "LOST…")
		b.want("LOCKS", "[[a job-7 "+token+" 3600]]")
		b.want("LOCKS b", "[]")
		a.want("UNLOCK a", "OK")
		a.want("UNLOCK a", "LOST…")

		b.want("HELLO 3", "[server holdfast version 7.0.0 proto 3 id 1 mode standalone role master modules []]")
		a.want("LOCK s SHARED LABEL reader", "#")
		b.want("LOCK s label writer", "-")
		b.want("LOCK s label reader shared", "#")
		for request, reply := range map[string]string{
			"GET a": "ERR unknown command 'GET'", "LOCK": "INVALID…", "LOCK x WAIT": "INVALID…", "LOCK x WAIT -1": "INVALID…",
			"LOCK x SHARED y": "INVALID…", "HELLO 4": "NOPROTO…", "CLIENT KILL": "ERR…", "CLIENT SETINFO LIB-NAME x": "OK",
		} {
			b.want(request, reply)
		}
		b.want("QUIT", "OK")
		b.wantReply("EOF")
	})
}

// A lock, and the wait for one, end with their connection.
func TestRESPEnd(t *testing.T) {
	respBubble(t, nil, func(t *testing.T, _ *holdfasttest.Store, dial func() *respClient) {
		a, b, c := dial(), dial(), dial()
		a.want("LOCK a", "#")
		b.send("LOCK", "a", "WAIT", "60000")
		synctest.Wait()
		b.Close()
		synctest.Wait()
		go c.send("LOCK", "a", "WAIT", "60000")
		synctest.Wait()
		c.send("PING") // is answered after LOCK
		a.Close()
		began := time.Now()
		c.wantReply("#")
		c.wantReply("PONG")
		if d := time.Since(began); d != 0 {
			t.Errorf("free after %v", d)
		}
	})
}

func TestRESPLost(t *testing.T) {
	respBubble(t, nil, func(t *testing.T, store *holdfasttest.Store, dial func() *respClient) {
		a := dial()
		a.want("LOCK a", "#")
		store.Lose("a")
		time.Sleep(11 * time.Second)
		a.want("CHECK a", "LOST…")
		a.want("UNLOCK a", "LOST…")
		a.want("LOCK a", "#")
		store.SetDown(true)
		a.want("LOCK b", "UNAVAILABLE…")
		a.want("CHECK a", "#")
		time.Sleep(30 * time.Second)
		a.want("CHECK a", "LOST…")
		store.SetDown(false)
		a.want("LOCK a", "#")
	})
}

func TestRESPTokens(t *testing.T) {
	o := &Options{MaxLocks: 2}
	for name, role := range map[string]Role{"shop": User, "tv": Viewer} {
		o.Tokens = append(o.Tokens, Token{Identity{name, role, "shop/"}, hash(name + "-secret")})
	}
	respBubble(t, o, func(t *testing.T, _ *holdfasttest.Store, dial func() *respClient) {
		a, b := dial(), dial()
		a.want("LOCK shop/a", "NOAUTH…")
		a.want("HELLO 3", "NOAUTH…")
		a.want("AUTH shop", "WRONGPASS…")
		a.want("AUTH shop-secret", "OK")
		a.want("LOCK a", "NOPERM…")
		a.want("LOCK shop/a", "#")
		a.want("LOCK shop/b", "#")
		a.want("LOCK shop/c", "TOOMANY…")
		b.want("HELLO 3 AUTH default tv-secret SETNAME tv", "[server…")
		b.want("LOCK shop/c", "NOPERM…")
		b.want("UNLOCK shop/a", "NOPERM…")
		b.want("LOCKS shop/b", "[[shop/b shop@pipe…")

		stranger := dial()
		began := time.Now()
		stranger.wantReply("EOF")
		if time.Since(began) != respTimeout {
			t.Errorf("ended after %v", time.Since(began))
		}
	})
}

// Requests that are sent in part, too large or malformed end their own connection.
func TestRESPHostile(t *testing.T) {
	respBubble(t, nil, func(t *testing.T, _ *holdfasttest.Store, dial func() *respClient) {
		idle := dial()
		for request, reply := range map[string]string{
			"*1\r\n$4\r\nPI":                   "EOF", // after respTimeout
			"*1":                               "EOF",
			"GET / HTTP/1.1\r\n":               "ERR Protocol error",
			"*0\r\n":                           "ERR Protocol error",
			"*1000000000\r\n":                  "ERR Protocol error…",
			"*1\r\n$1000000000\r\n":            "ERR Protocol error…",
			"*-1\r\n":                          "ERR Protocol error…",
			"*1\r\n$4\r\nPINGPING\r\n":         "ERR Protocol error",
			"*" + strings.Repeat("1", maxWord): "ERR Protocol error",
			"|1\r\n*1\r\n":                     "ERR Protocol error",
		} {
			c := dial()
			go c.Write([]byte(request))
			c.wantReply(reply)
			c.in.Discard(c.in.Buffered())
			c.wantReply("EOF")
		}
		idle.want("PING", "PONG")

		// One that waits and sends more than is kept is taken for gone.
		a, b := dial(), dial()
		a.want("LOCK a", "#")
		b.send("LOCK", "a", "WAIT", "60000")
		go b.Write(make([]byte, 2*maxWord))
		b.wantReply("EOF")
		a.want("UNLOCK a", "OK")
		a.want("LOCK a", "#")
	})
}

// 10,000 connections that hold a lock each take less than 400 MB.
func TestRESPIdle(t *testing.T) {
	s, err := New(holdfasttest.New(), nil)
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	for i := range 10_000 {
		c := connect(t, s)
		c.want(fmt.Sprint("LOCK ", i), "#")
	}
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	t.Logf("%d MB in use, %d MB from the system", (m.HeapInuse+m.StackInuse)>>20, (m.Sys-m.HeapReleased)>>20)
	if m.Sys-m.HeapReleased > 400<<20 {
		t.Error("too much")
	}
}

func FuzzRESP(f *testing.F) {
	f.Add([]byte("*2\r\n$4\r\nLOCK\r\n$1\r\na\r\n*4\r\n$4\r\nLOCK\r\n$1\r\na\r\n$4\r\nWAIT\r\n$5\r\n60000\r\n"))
	f.Add([]byte("*2\r\n$5\r\nHELLO\r\n$1\r\n3\r\n*1\r\n$5\r\nLOCKS\r\n*2\r\n$6\r\nUNLOCK\r\n$1\r\na\r\n"))
	s, err := New(holdfasttest.New(), nil)
	if err != nil {
		f.Fatal(err)
	}
	f.Cleanup(func() { s.Close() })
	f.Fuzz(func(t *testing.T, request []byte) {
		here, there := net.Pipe()
		here.SetDeadline(time.Now().Add(time.Minute))
		go func() {
			here.Write(request)
			here.Close()
		}()
		s.serveConn(t.Context(), there) // returns
		for r, err := range s.locks.List(context.Background(), "") {
			t.Error("left behind:", r, err)
		}
	})
}
