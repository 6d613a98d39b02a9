package mongolock

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo/options"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/retry"
)

const (
	pollInterval = 50 * time.Millisecond
	pollLimit    = 10_000 // messages or lock names in one query; that many of the longest names fit a request

	// streamHeartbeat is how often an idle change stream responds, and how long polling replaces one that has failed.
	streamHeartbeat = 5 * time.Second
)

// A listener receives the messages for one client's waiters, through one change stream or one polling loop. It runs
// only while there are waiters.
//
// A message is the field "wake" of a lock or a waiter. It consists of an address, a space, and a number that tells it
// from the previous one. It stays in the document, so a query finds the messages that a stream has missed.
type listener struct {
	conn   *conn
	ctx    context.Context
	prefix string // of all of this client's addresses
	wg     sync.WaitGroup

	polled map[string]bool // the messages that the latest poll found; used only by listen

	mu      sync.Mutex
	inboxes map[string]*inbox // by address
	serial  int
	running bool
}

// An inbox receives the messages for one wait.
type inbox struct {
	name    string // of the lock
	address string
	woken   chan struct{}
}

// newListener returns a listener that works until ctx is done.
func newListener(ctx context.Context, c *conn) *listener {
	return &listener{conn: c, ctx: ctx, prefix: rand.Text() + "-", inboxes: map[string]*inbox{}}
}

// wait blocks until the listener has stopped.
func (l *listener) wait() { l.wg.Wait() }

// subscribe returns an inbox for a wait on the named lock, with an address that has never been used.
func (l *listener) subscribe(name string) *inbox {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.serial++
	in := &inbox{name: name, address: l.prefix + strconv.Itoa(l.serial), woken: make(chan struct{}, 1)}
	l.inboxes[in.address] = in
	if !l.running {
		l.running = true
		l.wg.Go(l.listen)
	}
	return in
}

func (l *listener) unsubscribe(in *inbox) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.inboxes, in.address)
}

func (l *listener) deliver(message string) {
	address, _, _ := strings.Cut(message, " ")
	l.mu.Lock()
	defer l.mu.Unlock()
	if in := l.inboxes[address]; in != nil {
		select {
		case in.woken <- struct{}{}:
		default:
		}
	}
}

// anticipate reports that this client has sent a message to an address. If that is one of its own, the waiter need not
// wait for the next poll. A change stream is as fast, and would only deliver the message a second time.
func (l *listener) anticipate(address string) {
	if !l.conn.streams {
		l.deliver(address)
	}
}

// awaitedNames returns the locks for which this client has waiters.
func (l *listener) awaitedNames() []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	var names []string
	for _, in := range l.inboxes {
		names = append(names, in.name)
	}
	slices.Sort(names)
	return slices.Compact(names)
}

func (l *listener) idle() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.inboxes) == 0
}

// stopIfIdle reports whether listen must return. If so, the next subscription starts it again.
func (l *listener) stopIfIdle() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.running = len(l.inboxes) > 0
	return !l.running
}

func (l *listener) listen() {
	var streamAt driver.Instant
	for l.ctx.Err() == nil && !l.stopIfIdle() {
		if l.conn.streams && driver.Now() >= streamAt {
			if err := l.stream(); err != nil {
				streamAt = driver.Now().Add(streamHeartbeat)
			}
			continue
		}
		delay := pollInterval
		if err := l.poll(); err != nil {
			delay = time.Second
		}
		retry.SleepJitter(l.ctx, delay)
	}
}

// poll delivers the messages that the previous call did not find.
func (l *listener) poll() error {
	found := map[string]bool{}
	if err := l.pollCollection(waitersCollection, bson.M{"wake": withPrefix(l.prefix, "")}, found); err != nil {
		return err
	}
	// A waiter's document ends with its wait, but a lock's keeps its last message for ten minutes. A query by address
	// would therefore find one for every lock that this client has waited for in that time.
	for names := range slices.Chunk(l.awaitedNames(), pollLimit) {
		if err := l.pollCollection(locksCollection, bson.M{"_id": bson.M{"$in": names}}, found); err != nil {
			return err
		}
	}
	l.polled = found
	return nil
}

// pollCollection adds the messages in the matching documents to found, and delivers those that are new.
func (l *listener) pollCollection(collection string, filter bson.M, found map[string]bool) error {
	// A message is part of a hand-off, which must not wait behind the refreshes of a crowd.
	documents, err := find[struct{ Wake string }](l.ctx, l.conn, l.conn.gate.Release, collection, pollLimit, bson.M{
		"filter": filter, "projection": bson.M{"_id": 0, "wake": 1},
	})
	if err != nil {
		return err
	}
	for _, d := range documents {
		found[d.Wake] = true
		if !l.polled[d.Wake] {
			l.deliver(d.Wake)
		}
	}
	return nil
}

// stream delivers messages from a change stream. It returns nil when there have been no waiters for a heartbeat, or
// when the stream should be opened again.
func (l *listener) stream() error {
	// The server records an update as a replacement if that is shorter.
	const updated, replaced = "updateDescription.updatedFields.wake", "fullDocument.wake"
	own := bson.M{"$regex": "^" + l.prefix}
	pipeline := []bson.M{
		{"$match": bson.M{
			"ns.coll": bson.M{"$in": bson.A{locksCollection, waitersCollection}},
			"$or":     []bson.M{{updated: own}, {replaced: own}},
		}},
		{"$project": bson.M{"wake": bson.M{"$ifNull": bson.A{"$" + updated, "$" + replaced}}}},
	}
	ctx, cancel := context.WithTimeout(l.ctx, driver.RequestTimeout)
	defer cancel()
	stream, err := l.conn.database().Watch(ctx, pipeline, options.ChangeStream().SetMaxAwaitTime(streamHeartbeat))
	if err != nil {
		return err
	}
	defer func() {
		ctx, cancel := context.WithTimeout(context.Background(), disconnectTimeout)
		defer cancel()
		_ = stream.Close(ctx) // the server also closes an idle cursor by itself
	}()
	if err := l.poll(); err != nil {
		return err
	}

	for {
		position := bytes.Clone(stream.ResumeToken())
		start := driver.Now()
		ctx, cancel := context.WithTimeout(l.ctx, streamHeartbeat+driver.RequestTimeout)
		received := stream.TryNext(ctx)
		cancel()
		waited := driver.Now().Sub(start) > streamHeartbeat/2 // the first call returns at once
		switch {
		case received:
			message, _ := stream.Current.Lookup("wake").StringValueOK()
			l.deliver(message)
		case stream.Err() != nil:
			return stream.Err()
		case stream.ID() == 0:
			return errors.New("the server has closed the change stream")
		case l.idle():
			return nil
		case waited && bytes.Equal(position, stream.ResumeToken()):
			// The member has seen no write at all. It may be a former primary that is cut off from the others, which
			// keeps its streams open.
			return nil
		}
	}
}
