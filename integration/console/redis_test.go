//go:build integration

package console_test

import (
	"bufio"
	"context"
	"encoding/binary"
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
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/redistest"
	"github.com/holdfast-go/holdfast/store/redislock"
)

// simulatedRedis is a client for a real Redis server that follows a synctest bubble's clock, so that a simulated hour
// takes seconds. A bubble's clock cannot advance while a goroutine waits for the network, so the client never reads in
// the background.
type simulatedRedis struct {
	clock         *os.File
	info          driver.Info
	latency       atomic.Int64 // of the latest call, in real nanoseconds
	calls, events redisConn

	mu      sync.Mutex
	message func(string)
}

func startSimulatedRedis(t *testing.T) *simulatedRedis {
	t.Helper()
	dir := t.TempDir()
	library, file := filepath.Join(dir, "clock.so"), filepath.Join(dir, "clock")
	out, err := exec.Command("cc", "-shared", "-fPIC", "-o", library, "testdata/clock.c").CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	s := &simulatedRedis{}
	if s.clock, err = os.Create(file); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = s.clock.Close() })
	// OpenStore takes a lock with a random name, and tokens never decrease. If the server began at the real time, the
	// simulated locks with the same hash tag would get tokens from their future, from which the store computes ages.
	s.setClock(screenshotTime.Add(-24 * time.Hour))
	t.Setenv("CLOCK", file)
	t.Setenv("LD_PRELOAD", library)
	socket := filepath.Join(dir, "redis") // faster than TCP
	server, err := redistest.Start("--unixsocket", socket)
	_ = os.Unsetenv("LD_PRELOAD")
	storetest.Must(t, err)
	t.Cleanup(server.Close)
	store, err := redislock.OpenStore(t.Context(), server.URL())
	storetest.Must(t, err)
	s.info = store.Info()
	_ = store.Close()
	for _, l := range []*redisConn{&s.calls, &s.events} {
		if l.Conn, err = net.Dial("unix", socket); err != nil {
			t.Fatal(err)
		}
		l.in = bufio.NewReader(l.Conn)
	}
	return s
}

// setClock sets the time that the server sees.
func (s *simulatedRedis) setClock(now time.Time) {
	data := binary.NativeEndian.AppendUint64(nil, uint64(now.Unix()))
	data = binary.NativeEndian.AppendUint64(data, uint64(now.Nanosecond()/1000))
	_, _ = s.clock.WriteAt(data, 0)
}

// Do implements [redislock.Client].
func (s *simulatedRedis) Do(_ context.Context, _ int, commands ...[]string) []any {
	var start, end syscall.Timeval
	_ = syscall.Gettimeofday(&start)
	s.setClock(time.Now())
	replies := s.calls.do(commands...)
	_ = syscall.Gettimeofday(&end)
	s.latency.Store(end.Nano() - start.Nano())
	s.deliverMessages()
	return replies
}

// deliverMessages passes all pending pub/sub messages to the subscriber.
func (s *simulatedRedis) deliverMessages() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.message == nil {
		return
	}
	for reply := s.events.do([]string{"PING"})[0]; ; reply = s.events.read() {
		list, _ := reply.([]any)
		if len(list) < 3 { // the reply to PING
			return
		}
		s.message(fmt.Sprint(list[2]))
	}
}

func (s *simulatedRedis) Subscribe(ctx context.Context, channel string, ready func(), message func(string)) error {
	s.mu.Lock()
	s.events.do([]string{"SUBSCRIBE", channel})
	s.message = message
	s.mu.Unlock()
	ready()
	<-ctx.Done()
	return ctx.Err()
}

func (s *simulatedRedis) Nodes(context.Context) ([]redislock.Client, error) { return nil, nil }

func (s *simulatedRedis) Close() {}

// A redisConn is a minimal synchronous Redis client.
type redisConn struct {
	net.Conn
	in *bufio.Reader
	mu sync.Mutex
}

func (l *redisConn) do(commands ...[]string) []any {
	var b strings.Builder
	for _, args := range commands {
		fmt.Fprintf(&b, "*%d\r\n", len(args))
		for _, arg := range args {
			fmt.Fprintf(&b, "$%d\r\n%s\r\n", len(arg), arg)
		}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	_, _ = io.WriteString(l, b.String()) // any error surfaces in read
	replies := make([]any, len(commands))
	for i := range replies {
		replies[i] = l.read()
	}
	return replies
}

func (l *redisConn) read() any {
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
