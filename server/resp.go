package server

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
)

// The limits of a connection that speaks the Redis protocol.
const (
	maxWords    = 64
	maxWord     = 4096             // bytes
	respTimeout = 10 * time.Second // for a request that has begun, for a reply, and until AUTH
)

// respConn is a connection that speaks the Redis protocol. One goroutine serves it.
type respConn struct {
	net.Conn
	server *Server
	in     *bufio.Reader
	began  time.Time
	proto  int       // 2 or 3
	who    *Identity // nil until AUTH
	name   string    // by CLIENT SETNAME
	leases map[string]*holdfast.Lease
}

// ServeRESP serves the Redis protocol. A lock that is taken there lives as long as the connection. ServeRESP returns
// when l or the server is closed, which ends the connections and frees their locks. Keep-alives of l should find
// clients whose host is gone.
func (s *Server) ServeRESP(l net.Listener) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithCancel(s.ctx)
	defer cancel()
	defer context.AfterFunc(ctx, func() { _ = l.Close() })()
	for {
		conn, err := l.Accept()
		if errors.Is(err, net.ErrClosed) {
			return nil
		} else if err != nil { // such as too many open files
			s.log.Warn("no connection accepted", "address", l.Addr(), "error", err)
			driver.SleepJitter(ctx, time.Second)
			continue
		}
		wg.Go(func() { s.serveConn(ctx, conn) })
	}
}

func (s *Server) serveConn(ctx context.Context, conn net.Conn) {
	defer conn.Close() //nolint:errcheck // nothing is left to be written
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	c := &respConn{
		Conn: conn, server: s, in: bufio.NewReader(conn), began: time.Now(), proto: 2, leases: map[string]*holdfast.Lease{},
	}
	c.who, _ = s.identify("", conn.LocalAddr())
	defer func() {
		var wg sync.WaitGroup
		for _, l := range c.leases {
			wg.Go(func() { _ = l.Release() })
		}
		wg.Wait()
	}()
	for {
		words, err := c.read()
		if err != nil {
			if errors.Is(err, errProtocol) {
				_ = c.reply(err)
			}
			return
		}
		if err = c.reply(c.run(ctx, words)); err != nil || strings.EqualFold(words[0], "QUIT") {
			return
		}
	}
}

var errProtocol = errors.New("ERR Protocol error")

// read waits for a request and reads it. The sizes in it are what the client says, so little is believed.
func (c *respConn) read() ([]string, error) {
	var deadline time.Time
	if c.who == nil {
		deadline = c.began.Add(respTimeout)
	}
	_ = c.SetReadDeadline(deadline)
	if _, err := c.in.Peek(1); err != nil {
		return nil, err
	}
	_ = c.SetReadDeadline(time.Now().Add(respTimeout))
	n, err := c.size('*', maxWords)
	if err == nil && n == 0 {
		err = errProtocol
	}
	words := make([]string, n)
	for i := range words {
		if err == nil {
			words[i], err = c.word()
		}
	}
	return words, err
}

func (c *respConn) word() (string, error) {
	n, err := c.size('$', maxWord)
	if err != nil {
		return "", err
	}
	word := make([]byte, n+2)
	if _, err = io.ReadFull(c.in, word); err == nil && string(word[n:]) != "\r\n" {
		err = errProtocol
	}
	return string(word[:n]), err
}

// size reads a line such as "$12".
func (c *respConn) size(kind byte, most int) (int, error) {
	line, err := c.in.ReadSlice('\n')
	if err != nil && !errors.Is(err, bufio.ErrBufferFull) {
		return 0, err
	}
	text, ended := strings.CutSuffix(string(line), "\r\n")
	if !ended || text == "" || text[0] != kind {
		return 0, errProtocol
	}
	n, err := strconv.ParseUint(text[1:], 10, 32)
	if err != nil || n > uint64(most) {
		return 0, fmt.Errorf("%w: %.20q, where at most %d are allowed", errProtocol, text, most)
	}
	return int(n), nil
}

// watch gives a context that ends when the client goes away, for a request that may take long. What the client sends
// meanwhile stays in the buffer; if that is full, the client is taken for gone. The caller must call stop.
func (c *respConn) watch(ctx context.Context) (watched context.Context, stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	_ = c.SetReadDeadline(time.Time{})
	done := make(chan struct{})
	go func() {
		defer close(done)
		var err error
		for err == nil {
			_, err = c.in.Peek(c.in.Buffered() + 1)
		}
		if !errors.Is(err, os.ErrDeadlineExceeded) {
			_ = c.Close()
			cancel()
		}
	}()
	return ctx, func() {
		_ = c.SetReadDeadline(time.Unix(1, 0))
		<-done
		cancel()
	}
}

// status is a reply such as OK. pairs are keys and values.
type (
	status string
	pairs  []any
)

func (c *respConn) reply(v any) error {
	_ = c.SetWriteDeadline(time.Now().Add(respTimeout))
	_, err := c.Write(c.encode(nil, v))
	return err
}

func (c *respConn) encode(b []byte, v any) []byte {
	switch v := v.(type) {
	case status:
		return fmt.Appendf(b, "+%s\r\n", string(v))
	case error:
		return fmt.Appendf(b, "-%s\r\n", strings.NewReplacer("\r", " ", "\n", " ").Replace(v.Error()))
	case string:
		return fmt.Appendf(b, "$%d\r\n%s\r\n", len(v), v)
	case int:
		return fmt.Appendf(b, ":%d\r\n", v)
	case pairs:
		if c.proto == 2 {
			return c.encode(b, []any(v))
		}
		return c.elements(fmt.Appendf(b, "%%%d\r\n", len(v)/2), v)
	case []any:
		return c.elements(fmt.Appendf(b, "*%d\r\n", len(v)), v)
	}
	if c.proto == 2 {
		return append(b, "$-1\r\n"...)
	}
	return append(b, "_\r\n"...)
}

func (c *respConn) elements(b []byte, list []any) []byte {
	for _, v := range list {
		b = c.encode(b, v)
	}
	return b
}
