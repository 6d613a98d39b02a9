package redial

import (
	"context"
	"errors"
	"os"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

const never = time.Hour

type fakeConn struct {
	attempt int64
	open    *atomic.Int64
}

func (c *fakeConn) Close() error {
	c.open.Add(-1)
	return nil
}

func TestConnect(t *testing.T) {
	for name, test := range map[string]struct {
		handshakes []time.Duration
		want       time.Duration
	}{
		"DeadServersAreSkipped": {[]time.Duration{never, never, time.Millisecond}, 2*time.Second + time.Millisecond},
		"OnlyServerIsSlow":      {[]time.Duration{2500 * time.Millisecond}, 4500 * time.Millisecond},
		"AllServersAreSlow": {
			[]time.Duration{3500 * time.Millisecond, 3500 * time.Millisecond, 3500 * time.Millisecond},
			6500 * time.Millisecond,
		},
		"SlowServerBehindDeadOne": {[]time.Duration{never, 2500 * time.Millisecond}, 5500 * time.Millisecond},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var attempts, open atomic.Int64
				d := &Dialer[*fakeConn]{Servers: []string{"0", "1", "2"}[:len(test.handshakes)], Timeout: time.Second}
				d.Dial = func(ctx context.Context, addr string) (*fakeConn, error) {
					attempt := attempts.Add(1)
					select {
					case <-time.After(test.handshakes[addr[0]-'0']):
						open.Add(1)
						return &fakeConn{attempt, &open}, nil
					case <-ctx.Done():
						return nil, ctx.Err()
					}
				}
				start := time.Now()
				conn, err := d.Connect(t.Context())
				for err != nil {
					if !driver.IsOutage(err) || !errors.Is(err, os.ErrDeadlineExceeded) || time.Since(start) > test.want {
						t.Fatalf("Connect after %v: %v", time.Since(start), err)
					}
					conn, err = d.Connect(t.Context())
				}
				if took := time.Since(start); took != test.want {
					t.Errorf("connected after %v, want %v", took, test.want)
				}
				if conn.attempt != attempts.Load() {
					t.Errorf("got the connection of attempt %d, want that of the last, %d", conn.attempt, attempts.Load())
				}
				if open.Load() != 1 {
					t.Errorf("%d connections are open, want 1", open.Load())
				}
			})
		})
	}
}
