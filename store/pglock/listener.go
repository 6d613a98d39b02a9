package pglock

import (
	"context"
	"crypto/rand"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/holdfast-go/holdfast/driver"
)

const (
	listenerCheckInterval  = 3 * time.Second
	listenerReconnectDelay = time.Second
)

// A listener wakes a store's waiters when the server notifies them. The payload is the waiter's owner ID. Any
// database user can send a notification, so it is never proof of a grant. A lost notification only causes a delay.
type listener struct {
	db        *database
	channel   string // unique to this store
	startOnce sync.Once
	connected atomic.Bool

	mu      sync.Mutex
	waiters map[string][]chan struct{} // by owner
}

func newListener(db *database) *listener {
	return &listener{db: db, channel: "holdfast_" + rand.Text(), waiters: map[string][]chan struct{}{}}
}

// subscribe returns a channel that receives a value when owner should check its queue entry.
func (l *listener) subscribe(owner string) (_ <-chan struct{}, unsubscribe func()) {
	wake := make(chan struct{}, 1)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.waiters[owner] = append(l.waiters[owner], wake)
	return wake, func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.waiters[owner] = slices.DeleteFunc(l.waiters[owner], func(c chan struct{}) bool { return c == wake })
		if len(l.waiters[owner]) == 0 {
			delete(l.waiters, owner)
		}
	}
}

// start listens in the background until the store is closed. Further calls have no effect.
func (l *listener) start() {
	l.startOnce.Do(func() {
		l.db.wg.Go(func() {
			l.listen(l.db.ctx)
			for driver.SleepJitter(l.db.ctx, listenerReconnectDelay) {
				if l.hasWaiters() {
					l.listen(l.db.ctx)
				}
			}
		})
	})
}

// listen opens a connection and delivers its notifications until it fails.
func (l *listener) listen(ctx context.Context) {
	conn, err := l.db.connector.connect(ctx)
	if err != nil {
		return
	}
	defer l.db.connector.disconnect(conn)
	listenCtx, cancel := context.WithTimeout(ctx, driver.RequestTimeout)
	defer cancel()
	if _, err := conn.Exec(listenCtx, "LISTEN "+quoteIdentifier(l.channel)); err != nil {
		return
	}
	l.setConnected(true)
	defer l.setConnected(false)
	for err == nil && ctx.Err() == nil {
		err = l.receive(ctx, conn)
	}
}

// receive delivers one notification. If none arrives for a while, it checks that the server is still a responsive
// primary.
func (l *listener) receive(ctx context.Context, conn *pgx.Conn) error {
	waitCtx, cancelWait := context.WithTimeout(ctx, listenerCheckInterval)
	defer cancelWait()
	notification, err := conn.WaitForNotification(waitCtx)
	switch {
	case err == nil:
		l.mu.Lock()
		defer l.mu.Unlock()
		wakeAll(l.waiters[notification.Payload])
		return nil
	case waitCtx.Err() == nil:
		return err
	case !l.hasWaiters():
		return nil
	}
	checkCtx, cancelCheck := context.WithTimeout(ctx, driver.RequestTimeout)
	defer cancelCheck()
	return pgconn.ValidateConnectTargetSessionAttrsReadWrite(checkCtx, conn.PgConn())
}

// setConnected records the listener's state and wakes every waiter, since any of them may have missed a notification.
func (l *listener) setConnected(connected bool) {
	l.connected.Store(connected)
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, waiters := range l.waiters {
		wakeAll(waiters)
	}
}

func (l *listener) hasWaiters() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.waiters) > 0
}

func wakeAll(waiters []chan struct{}) {
	for _, wake := range waiters {
		select {
		case wake <- struct{}{}:
		default: // a wake-up is already pending
		}
	}
}
