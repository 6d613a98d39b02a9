// Package helper implements "holdfast --stdio", the helper process of the clients for other languages. It runs Go's
// client on behalf of the application that has started it, so that those clients need no lock of their own.
//
// The two processes exchange lines of JSON, which docs/development/helper-protocol.md specifies. A [session] reads
// them. It has a [client] for all of the application's client objects that have the same settings, and a [call] for
// each request that holds locks.
package helper

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/signal"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/store/anystore"
)

// exitTimeout is how long the process may clean up after its application, even if the store hangs.
const exitTimeout = 5 * time.Second

// Main serves the application on standard input and output. It returns at the end of the input, or with an error at a
// line that is not JSON.
func Main() error {
	// Supervisors signal every process of a service, and the application needs its locks until it has stopped.
	// The signals are caught, because on Windows, signal.Ignore would let Ctrl-C end the process.
	ignored := make(chan os.Signal, 1)
	signal.Notify(ignored, syscall.SIGHUP, syscall.SIGINT, syscall.SIGPIPE, syscall.SIGQUIT, syscall.SIGTERM)
	// Standard error is the application's. Each client's warnings go to its own logger.
	slog.SetDefault(slog.New(slog.DiscardHandler))
	go manageMemory()
	in, out := stdio()
	return serve(in, out, anystore.OpenStore)
}

// An opener is [anystore.OpenStore], or a test's substitute for it.
type opener func(ctx context.Context, url string, ttl time.Duration) (holdfast.Store, error)

// A session is the conversation with the application.
type session struct {
	out       *output
	openStore opener
	pool      pool
	ctx       context.Context // canceled at the end of the input
	busy      sync.WaitGroup  // counts the calls that can end without another message
	exiting   chan struct{}   // closed once the clients are closed, when nothing can release a lock any more

	clock       clock
	stalls      stallDetector
	silentTicks atomic.Int64 // since the latest byte from the application

	// These are used only by the goroutine that reads.
	clients  map[clientKey]*client
	clientOf map[int64]*client // by the number of each open client object

	mu       sync.Mutex
	subcalls map[int64]*subcall // by ID
	wakeUp   chan struct{}      // closed when the application is heard from; nil unless its waits have been ended
}

// serve holds a session with the application.
func serve(in io.Reader, out io.Writer, open opener) error {
	ctx, stop := context.WithCancel(context.Background())
	s := &session{
		out: newOutput(out), openStore: open, pool: newPool(ctx), ctx: ctx, exiting: make(chan struct{}),
		clients: map[clientKey]*client{}, clientOf: map[int64]*client{}, subcalls: map[int64]*subcall{},
	}
	s.out.send(&event{Event: "ping"})
	go s.watch()
	err := s.read(in)
	stop()
	s.shutDown()
	return err
}

// read handles messages until the input ends.
func (s *session) read(in io.Reader) error {
	lines := bufio.NewReaderSize(input{in, s}, bufferSize)
	for {
		line, err := lines.ReadBytes('\n')
		if err != nil {
			return nil //nolint:nilerr // the application has gone, perhaps in the middle of a line
		}
		r, err := parseRequest(line)
		if err != nil {
			return fmt.Errorf("malformed message from the client: %w", err)
		}
		r.made = s.clock.observe(r.Now)
		s.handle(r)
	}
}

// handle acts on one message. It does not block.
func (s *session) handle(r *request) {
	switch r.Op {
	case "ping":
	case "open":
		s.addUser(r)
	case "end", "cancel":
		if sub := s.find(r.ID); sub != nil {
			sub.receive(r)
		}
	default:
		s.startCall(r)
	}
}

func (s *session) startCall(r *request) {
	c := s.clientOf[r.Client]
	err := r.validate()
	if c == nil {
		err = holdfast.ErrClosed
	}
	if err != nil {
		for i := range r.idCount() {
			s.out.send(&event{Event: "done", ID: r.ID + int64(i), Error: describe(err, "")})
		}
		return
	}

	switch r.Op {
	case "lock", "lock_all", "adopt", "once", "job":
		c.startLocking(r)
	case "close":
		c.removeUser(r)
	default:
		c.startOperation(r)
	}
}

// find returns the subcall with the given ID, or nil if its call has ended.
func (s *session) find(id int64) *subcall {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.subcalls[id]
}

// leaseOf returns the lease with the given ID, or nil if its call is still waiting or has ended.
func (s *session) leaseOf(id int64) *holdfast.Lease {
	sub := s.find(id)
	if sub == nil {
		return nil
	}
	return sub.lease.Load()
}

// shutDown lets the calls end that can, and closes the clients. That leaves the remaining locks to expire, because work
// that the application has started may outlive it.
func (s *session) shutDown() {
	finished := make(chan struct{})
	go func() {
		defer close(finished)
		s.busy.Wait()
		var closing sync.WaitGroup
		for _, c := range s.clients {
			closing.Go(c.close)
		}
		closing.Wait()
		close(s.exiting)
		s.out.close()
	}()
	select {
	case <-finished:
	case <-time.After(exitTimeout):
	}
}
