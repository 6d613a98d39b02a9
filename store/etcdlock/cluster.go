package etcdlock

import (
	"cmp"
	"context"
	"reflect"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/store/etcdlock/internal/batch"
)

const (
	slowResponse      = 300 * time.Millisecond // a member that takes longer is suspected of having failed
	idleCheckInterval = 2 * time.Second        // how often waiters verify the member that serves their watches
	retryInterval     = 100 * time.Millisecond
)

// A cluster sends all requests to one healthy member, and fails over to another when that member stops responding.
//
// The etcd client's balancer rotates through every member that accepts connections, so one paused or partitioned
// member would stall a share of all requests, and with them every queue.
type cluster struct {
	client      *clientv3.Client
	current     atomic.Pointer[member] // nil until the first health check succeeds
	watchStream atomic.Int64           // identifies the gRPC stream for new watches
	writes      batch.Group[clientv3.Op, txnResult]

	ctx    context.Context // canceled by close, with mu held
	cancel context.CancelFunc
	wg     sync.WaitGroup

	mu        sync.Mutex
	check     *healthCheck // non-nil while a check is running
	checkedAt atomic.Int64 // the Instant at which the last check began
}

type healthCheck struct {
	done chan struct{}
	err  error // set before done is closed
}

func newCluster(client *clientv3.Client) *cluster {
	c := &cluster{client: client}
	c.ctx, c.cancel = context.WithCancel(context.Background())
	inProcess := client.ActiveConnection() == nil
	if inProcess || reflect.TypeOf(client.KV) != reflect.TypeOf(clientv3.NewKV(client)) {
		// A separate connection is impossible, or would bypass a wrapper that may rewrite keys.
		c.current.Store(&member{kv: client.KV, lessor: client.Lease, watcher: client.Watcher, ctx: c.ctx})
	}
	return c
}

// do runs an idempotent request on a healthy member, retrying temporary failures for up to driver.RequestTimeout.
// It reports whether the request was sent more than once.
func (c *cluster) do(ctx context.Context, request func(context.Context, *member) error) (resent bool, err error) {
	ctx, cancel := context.WithTimeout(clientv3.WithRequireLeader(ctx), driver.RequestTimeout)
	defer cancel()
	for ; ; resent = true {
		if resent || !c.current.Load().connected() {
			if err := c.connect(ctx); err != nil {
				return resent, classify(err)
			}
		}
		watchdog := time.AfterFunc(slowResponse, func() { c.startCheck() })
		err := c.current.Load().call(ctx, request)
		if !isTemporary(err) || errorCode(err) == codes.ResourceExhausted {
			watchdog.Stop()
			return resent, classify(err)
		}
		// The watchdog stays armed, so that even callers with very short deadlines cause a failover.
		if !driver.SleepJitter(ctx, retryInterval) {
			return resent, classify(err)
		}
	}
}

// connect blocks until a health check has confirmed the current member or selected another.
func (c *cluster) connect(ctx context.Context) error {
	check := c.startCheck()
	select {
	case <-check.done:
		return check.err
	case <-ctx.Done():
		return ctx.Err()
	case <-c.ctx.Done():
		return c.ctx.Err()
	}
}

// checkIfIdle starts a health check unless there has been one recently.
func (c *cluster) checkIfIdle() {
	if driver.Now().Sub(driver.Instant(c.checkedAt.Load())) >= idleCheckInterval/2 {
		c.startCheck()
	}
}

// startCheck returns the running health check, starting one if necessary.
func (c *cluster) startCheck() *healthCheck {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.check != nil {
		return c.check
	}
	check := &healthCheck{done: make(chan struct{})}
	c.check = check
	c.checkedAt.Store(int64(driver.Now()))
	if c.ctx.Err() == nil {
		c.wg.Go(func() {
			check.err = c.selectMember()
			c.mu.Lock()
			defer c.mu.Unlock()
			c.check = nil
			close(check.done)
		})
	}
	return check
}

// selectMember keeps the current member if it responds promptly. Otherwise it dials every endpoint and switches to the
// first healthy one. The current endpoint is dialed again too, since it may be a load balancer.
//
// Switching aborts every request and watch, which adds load to a cluster that is merely slow. A current member that
// has yet to respond is therefore kept unless another one beats it by a clear margin.
func (c *cluster) selectMember() error {
	current := c.current.Load()
	if current != nil && current.conn == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(c.ctx, driver.RequestTimeout)
	defer cancel()
	endpoints := c.client.Endpoints()
	results := make(chan error, len(endpoints)+1)
	pending := len(endpoints)
	var decided atomic.Bool
	defer decided.Store(true)

	var margin time.Duration
	if current.connected() {
		c.wg.Go(func() { results <- current.waitHealthy(ctx) })
		select {
		case err := <-results:
			if err == nil {
				return nil
			}
		case <-time.After(slowResponse):
			pending++ // it stays in the race, in case the whole cluster is slow
			margin = slowResponse
		}
	}
	// Logins use the client's own connection, whose reconnection delay grows to two minutes during an outage.
	c.client.ActiveConnection().ResetConnectBackoff()
	for _, endpoint := range endpoints {
		c.wg.Go(func() {
			m, err := dialMember(ctx, c.client, endpoint)
			if err != nil {
				results <- err
				return
			}
			select {
			case <-time.After(margin):
			case <-ctx.Done():
			}
			unused := m
			if decided.CompareAndSwap(false, true) {
				unused = c.current.Swap(m)
				results <- nil
			}
			unused.close()
		})
	}
	var err error
	for range pending {
		if err = <-results; err == nil {
			return nil
		}
	}
	return cmp.Or(err, clientv3.ErrNoAvailableEndpoints)
}

func (c *cluster) close() {
	c.mu.Lock()
	c.cancel()
	c.mu.Unlock()
	c.wg.Wait()
	c.current.Load().close()
}
