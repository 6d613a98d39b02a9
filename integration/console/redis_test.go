package console_test

import (
	"bufio"
	"context"
	bytes "encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/testserver/redistest"
	"github.com/holdfast-go/holdfast/store/redislock"
)

// timeless is a real Redis server whose clock is that of a synctest bubble, so that a day takes seconds, and the client
// of it there. Time stands still in a bubble while somebody waits for the network; so nobody does in the background.
type timeless struct {
	clock         *os.File
	info          driver.Info
	took          atomic.Int64 // the last call, in ns
	calls, events link

	mu      sync.Mutex
	message func(string)
}

func startTimeless(t *testing.T) *timeless {
	t.Helper()
	dir := t.TempDir()
	library, file := filepath.Join(dir, "clock.so"), filepath.Join(dir, "clock")
	out, err := exec.Command("cc", "-shared", "-fPIC", "-o", library, "testdata/clock.c").CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	s := &timeless{}
	if s.clock, err = os.Create(file); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = s.clock.Close() })
	s.set()
	t.Setenv("CLOCK", file)
	t.Setenv("LD_PRELOAD", library)
	socket := filepath.Join(dir, "redis") // is faster
	server, err := redistest.Start("--unixsocket", socket)
	_ = os.Unsetenv("LD_PRELOAD")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(server.Close)
	store, err := redislock.OpenStore(t.Context(), server.URL())
	if err != nil {
		t.Fatal(err)
	}
	s.info = store.Info()
	_ = store.Close()
	for _, l := range []*link{&s.calls, &s.events} {
		if l.Conn, err = net.Dial("unix", socket); err != nil {
			t.Fatal(err)
		}
		l.in = bufio.NewReader(l.Conn)
	}
	return s
}

// set gives the server the time of the caller.
func (s *timeless) set() {
	now := time.Now()
	data := bytes.NativeEndian.AppendUint64(nil, uint64(now.Unix()))
	data = bytes.NativeEndian.AppendUint64(data, uint64(now.Nanosecond()/1000))
	_, _ = s.clock.WriteAt(data, 0)
}

// Do implements [redislock.Client].
func (s *timeless) Do(_ context.Context, _ int, commands ...[]string) []any {
	var began, ended syscall.Timeval
	_ = syscall.Gettimeofday(&began)
	s.set()
	replies := s.calls.do(commands...)
	_ = syscall.Gettimeofday(&ended)
	s.took.Store(ended.Nano() - began.Nano())
	s.hear()
	return replies
}

// hear takes what was published.
func (s *timeless) hear() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.message == nil {
		return
	}
	for reply := s.events.do([]string{"PING"})[0]; ; reply = s.events.read() {
		list, _ := reply.([]any)
		if len(list) < 3 { // the answer to PING
			return
		}
		s.message(fmt.Sprint(list[2]))
	}
}

func (s *timeless) Subscribe(ctx context.Context, channel string, ready func(), message func(string)) error {
	s.mu.Lock()
	s.events.do([]string{"SUBSCRIBE", channel})
	s.message = message
	s.mu.Unlock()
	ready()
	<-ctx.Done()
	return ctx.Err()
}

func (s *timeless) Nodes(context.Context) ([]redislock.Client, error) { return nil, nil }

func (s *timeless) Close() {}

// link is a connection to Redis.
type link struct {
	net.Conn
	in *bufio.Reader
	mu sync.Mutex
}

func (l *link) do(commands ...[]string) []any {
	var b strings.Builder
	for _, words := range commands {
		fmt.Fprintf(&b, "*%d\r\n", len(words))
		for _, word := range words {
			fmt.Fprintf(&b, "$%d\r\n%s\r\n", len(word), word)
		}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	_, _ = io.WriteString(l, b.String()) // the answer tells of an error
	replies := make([]any, len(commands))
	for i := range replies {
		replies[i] = l.read()
	}
	return replies
}

func (l *link) read() any {
	line, err := l.in.ReadString('\n')
	if err != nil {
		return fmt.Errorf("%w: %w", driver.ErrUnavailable, err)
	}
	text := strings.TrimSpace(line[1:])
	n, _ := strconv.Atoi(text)
	switch {
	case line[0] == '-':
		return errors.New(text)
	case line[0] == ':':
		return int64(n)
	case line[0] == '+':
		return text
	case n < 0:
		return nil
	case line[0] == '*':
		list := make([]any, n)
		for i := range list {
			list[i] = l.read()
		}
		return list
	}
	data := make([]byte, n+2)
	_, _ = io.ReadFull(l.in, data)
	return string(data[:n])
}
