package server

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

// A pipeListener accepts in-memory connections, which work in a synctest bubble.
type pipeListener struct {
	conns     chan net.Conn
	closeOnce sync.Once
}

func newPipeListener() *pipeListener { return &pipeListener{conns: make(chan net.Conn)} }

func (l *pipeListener) Addr() net.Addr { return &net.UnixAddr{} }

func (l *pipeListener) Accept() (net.Conn, error) {
	if conn, ok := <-l.conns; ok {
		return conn, nil
	}
	return nil, net.ErrClosed
}

func (l *pipeListener) Close() error {
	l.closeOnce.Do(func() { close(l.conns) })
	return nil
}

func (l *pipeListener) dial() net.Conn {
	local, remote := net.Pipe()
	l.conns <- remote
	return local
}

type respClient struct {
	net.Conn
	t      testing.TB
	reader *bufio.Reader
}

func (d *daemon) dialRESP() *respClient {
	l := newPipeListener()
	defer l.Close()
	go d.ServeRESP(l)
	conn := l.dial()
	return &respClient{conn, d.t, bufio.NewReader(conn)}
}

func encodeCommand(command string) []byte {
	args := strings.Fields(command)
	b := fmt.Appendf(nil, "*%d\r\n", len(args))
	for _, arg := range args {
		b = fmt.Appendf(b, "$%d\r\n%s\r\n", len(arg), arg)
	}
	return b
}

// send writes a command and waits until the server has blocked.
func (c *respClient) send(command string) {
	c.Write(encodeCommand(command))
	synctest.Wait()
}

// readReply returns the next reply as text, with the elements of an array separated by spaces.
func (c *respClient) readReply() string {
	line, err := c.reader.ReadString('\n')
	if err != nil {
		return err.Error()
	}
	kind, text := line[0], strings.TrimSpace(line[1:])
	n, _ := strconv.Atoi(text)
	switch {
	case kind == '_' || n < 0:
		return "nil"
	case kind == '$':
		data := make([]byte, n+2)
		io.ReadFull(c.reader, data)
		return string(data[:n])
	case kind == '%':
		n *= 2
	case kind != '*':
		return text
	}
	elements := make([]string, n)
	for i := range elements {
		elements[i] = c.readReply()
	}
	return strings.Join(elements, " ")
}

const anyToken = `[1-9]\d*`

// expect sends a command, matches the reply against a regular expression, and returns the reply's first word.
func (c *respClient) expect(command, pattern string) string {
	c.t.Helper()
	c.send(command)
	return c.expectReply(pattern)
}

func (c *respClient) expectReply(pattern string) string {
	c.t.Helper()
	reply := c.readReply()
	if !regexp.MustCompile(`(?s)^` + pattern + `$`).MatchString(reply) {
		c.t.Fatalf("reply = %q, want %q", reply, pattern)
	}
	first, _, _ := strings.Cut(reply, " ")
	return first
}

func TestRESPConnectionLocks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newDaemon(t, newStore(), nil)
		a, b, c := d.dialRESP(), d.dialRESP(), d.dialRESP()
		a.expect("CLIENT SETNAME job-7", "OK")
		token := a.expect("LOCK a", anyToken)
		time.Sleep(time.Hour)
		a.expect("CHECK a", token)
		a.expect("LOCK a", "INVALID .*")
		b.expect("lock a wait 20", "nil")
		b.expect("UNLOCK a", "LOST .*")
		b.expect("LOCKS", "a job-7 "+token+" 3600")
		a.expect("UNLOCK a DELAY 5000", "OK")
		a.expect("CHECK a", "LOST .*")
		equal(t, "time until free", d.timeUntilFree("a"), 5*time.Second)

		for _, conn := range []*respClient{a, b} {
			conn.expect("LOCK shared SHARED LABEL reader", anyToken)
			conn.expect("LOCK semaphore LIMIT 2", anyToken)
		}
		c.expect("LOCK shared", "nil")
		c.send("LOCK semaphore LIMIT 2 WAIT 1000")
		c.send("PING")
		a.Close()
		c.expectReply(anyToken)
		c.expectReply("PONG")
	})
}

func TestRESPLeases(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		first, second := newReplicas(t, &Options{MaxTTL: time.Hour})
		a, b := first.dialRESP(), second.dialRESP()
		name := strings.Repeat("<", driver.MaxNameLen) // yields the longest ID
		a.expect("LOCK a TTL 3600001", "INVALID .*")
		id := a.expect("LOCK "+name+" TTL 60000", `\S+ \d+ 58750 0`)
		a.expect("LOCK b TTL 60000 REQUEST r LIMIT 2", `\S+ \d+ 58750 0`)
		must(t, first.Close())
		b.expect("LOCK "+name+" TTL 60000", "nil")
		b.expect("RENEW "+id+" TTL 100000", `\S+ \d+ 97950 0`)
		second.post(200, "/v1/renew", `{"id":%q}`, id)
		b.expect("RELEASE "+id, "OK")
		b.expect("RENEW "+id, "LOST .*")
		b.expect("RELEASE b REQUEST r LIMIT 2 DELAY 1000", "OK")
		equal(t, "time until free", second.timeUntilFree("b"), time.Second)
	})
}

// A lock is freed at once only if its client ends the connection between commands.
func TestRESPConnectionEnd(t *testing.T) {
	for name, test := range map[string]struct {
		end  func(*daemon, *respClient)
		want time.Duration
	}{
		"close":    {func(_ *daemon, c *respClient) { c.Close() }, 0},
		"quit":     {func(_ *daemon, c *respClient) { c.expect("QUIT", "OK") }, 0},
		"shutdown": {func(d *daemon, _ *respClient) { d.Close() }, 30 * time.Second},
		"read timeout": {func(_ *daemon, c *respClient) {
			c.send("LOCK busy WAIT 60000")
			c.Close()
		}, 30 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				a, b := newReplicas(t, nil)
				b.post(200, "/v1/acquire", `{"name":"busy"}`)
				c := a.dialRESP()
				c.expect("LOCK a", anyToken)
				time.Sleep(5 * time.Second)
				test.end(a, c)
				synctest.Wait()
				equal(t, "waiters", len(b.get(200, "/v1/lock?name=busy").Waiters), 0)
				equal(t, "time until free", b.timeUntilFree("a"), test.want)
			})
		})
	}
}

func TestRESPCheckConsultsStore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := newStore()
		c := newDaemon(t, store, nil).dialRESP()
		c.expect("LOCK a", anyToken)
		store.Lose("a")
		c.expect("CHECK a", "LOST .*")
		c.expect("UNLOCK a", "LOST .*")
		c.expect("LOCK a", anyToken)
		store.SetDown(true)
		c.expect("LOCK b", "UNAVAILABLE .*")
		c.expect("CHECK a", "UNAVAILABLE .*")
		time.Sleep(30 * time.Second)
		c.expect("CHECK a", "LOST .*")
		store.SetDown(false)
		c.expect("LOCK a", anyToken)
	})
}

func TestRESPLockIsFreeAfterBreak(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := newStore()
		d := newDaemon(t, store, nil)
		for _, command := range []string{"LOCK a WAIT 1000", "LOCK a", "LOCK a WAIT 1000"} {
			d.dialRESP().expect(command, anyToken)
			store.Lose("a")
		}
	})
}

func TestRESPHandshakesAndErrors(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newDaemon(t, newStore(), nil).dialRESP()
		c.expect("HELLO 3", "server holdfast .* proto 3 .*")
		c.expect("HELLO 4", "NOPROTO .*")
		c.expect("INFO", ".*loading:0.*")
		c.expect("SELECT 0", "OK")
		c.expect("CLIENT SETINFO LIB-NAME x", "OK")
		c.expect("ECHO x", "ERR unknown command .*")
		c.expect("SET a 1 NX", "UNSUPPORTED .*")
		for _, command := range []string{
			"SELECT 1", "LOCK", "LOCK a WAIT", "LOCK a WAIT -1", "LOCK a WAIT NaN", "LOCK a TTL 0", "LOCK a LIMIT 0",
			"LOCK a SHARED LIMIT 2", "LOCK a REQUEST r", "LOCK a LIMIT 9007199254740991", "LOCK a PX 1", "RENEW a",
		} {
			c.expect(command, "INVALID .*")
		}
	})
}

func TestRESPAuthentication(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		opts := tenants()
		opts.Limits.Locks = 1
		d := newDaemon(t, newStore(), opts)
		a, b := d.dialRESP(), d.dialRESP()
		a.expect("LOCK shop/a", "NOAUTH .*")
		a.expect("HELLO 3", "NOAUTH .*")
		a.expect("AUTH wrong", "WRONGPASS .*")
		a.expect("AUTH shop", "OK")
		a.expect("LOCK bank/a", "NOPERM .*")
		a.expect("LOCK bank/a TTL 1000", "NOPERM .*")
		a.expect("LOCK shop/a", anyToken)
		a.expect("LOCK shop/b", "TOOMANY .*")
		a.expect("AUTH bank", "INVALID .*")
		b.expect("HELLO 3 AUTH default viewer SETNAME tv", "server .*")
		b.expect("LOCK shop/c", "NOPERM .*")
		b.expect("LOCKS", "shop/a shop@pipe .*")

		start := time.Now()
		d.dialRESP().expectReply("EOF")
		equal(t, "time allowed for AUTH", time.Since(start), 10*time.Second)
	})
}

func TestRESPMalformedInput(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newDaemon(t, newStore(), nil)
		for _, input := range []string{
			"GET / HTTP/1.1\r\n", "*0\r\n", "*-1\r\n", "*1000000000\r\n", "*1\r\n$1000000000\r\n",
			"*1\r\n$4\r\nPINGPING\r\n", "*" + strings.Repeat("1", 5000),
		} {
			c := d.dialRESP()
			go c.Write([]byte(input))
			c.expectReply("ERR Protocol error.*")
			c.expectReply("EOF")
		}
		incomplete := d.dialRESP()
		incomplete.Write([]byte("*1\r\n$4\r\nPI"))
		incomplete.expectReply("EOF")

		d.post(200, "/v1/acquire", `{"name":"a"}`)
		flooding := d.dialRESP()
		flooding.send("LOCK a WAIT 60000")
		go flooding.Write(make([]byte, 8192))
		flooding.expectReply("EOF")
	})
}

// No input crashes the server or keeps it from closing.
func FuzzRESP(f *testing.F) {
	for _, command := range []string{
		"LOCK b TTL 500 REQUEST r LIMIT 2 WAIT 1", "RELEASE b REQUEST r SHARED DELAY 1", "UNLOCK a DELAY 1", "CHECK a",
		"HELLO 3 AUTH user secret SETNAME x", "LOCKS", "RENEW " + forgeID("a", strings.Repeat("o", driver.OwnerLen)),
	} {
		f.Add(append(encodeCommand("LOCK a"), encodeCommand(command)...))
	}
	d := newDaemon(f, newStore(), &Options{TTL: driver.MinTTL, MaxTTL: time.Second})
	f.Fuzz(func(_ *testing.T, input []byte) {
		c := d.dialRESP()
		defer c.Close()
		go io.Copy(io.Discard, c)
		c.Write(input)
		c.Write([]byte("\n")) // blocks until the server has executed the input and reads again
	})
}
