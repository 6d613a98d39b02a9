package etcdlock

import (
	"cmp"
	"context"
	"errors"
	"reflect"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/gate"
	"github.com/holdfast-go/holdfast/driver/netcall"
	"github.com/holdfast-go/holdfast/driver/retry"
	"github.com/holdfast-go/holdfast/store/etcdlock/internal/batch"
)

const (
	minPatience       = 300 * time.Millisecond // see cluster.patience
	idleCheckInterval = 2 * time.Second        // how often the next waiter verifies the member that serves its watch
	retryInterval     = 100 * time.Millisecond
)

// A cluster sends all requests to one healthy member, and fails over to another when that member stops responding.
//
// The etcd client's balancer rotates through every member that accepts connections, so one paused or partitioned
// member would stall a share of all requests, and with them every queue.
type cluster struct {
	client  *clientv3.Client
	current atomic.Pointer[member] // nil until the first health check succeeds
	latency atomic.Int64           // the Duration of the last successful request
	gate    *gate.Gate
	streams streamPool
	writes  batch.Group[clientv3.Op, txnResult]

	ctx    context.Context // canceled by close, with mu held
	cancel context.CancelFunc
	wg     sync.WaitGroup

	mu        sync.Mutex
	check     *healthCheck // non-nil while a check is running
	checkedAt atomic.Int64 // the Instant at which the last check began
}

type healthCheck struct {
	denial atomic.Pointer[error] // set as soon as a member has rejected the client
	done   chan struct{}
	err    error // set before done is closed
}

// newCluster returns a cluster whose gate has the given number of slots. It connects on first use.
func newCluster(client *clientv3.Client, slots int) *cluster {
	c := &cluster{client: client}
	c.gate = gate.New(slots, c.suspect)
	c.ctx, c.cancel = context.WithCancel(context.Background())
	inProcess := client.ActiveConnection() == nil
	if inProcess || reflect.TypeOf(client.KV) != reflect.TypeOf(clientv3.NewKV(client)) {
		// A separate connection is impossible, or would bypass a wrapper that may rewrite keys.
		c.current.Store(&member{kv: client.KV, lessor: client.Lease, watcher: client.Watcher, ctx: c.ctx})
	}
	return c
}

// do runs an idempotent request on a healthy member, and retries transient failures for as long as requestContext
// allows. It reports whether the request was sent more than once.
func (c *cluster) do(ctx context.Context, request func(context.Context, *member) error) (resent bool, err error) {
	ctx, cancel := requestContext(clientv3.WithRequireLeader(ctx))
	defer cancel()
	for {
		if resent || !c.current.Load().connected() {
			if err := c.connect(ctx); err != nil {
				return resent, err
			}
		}
		sent := driver.Now()
		watchdog := time.AfterFunc(c.patience(), func() { c.startCheck() })
		err := classify(c.current.Load().call(ctx, request))
		if errors.Is(err, errUnknownReply) {
			return resent, err // the watchdog finds out whether another member would do better
		}
		if !isTransient(err) {
			watchdog.Stop()
			c.latency.Store(int64(driver.Now().Sub(sent)))
			return resent, err
		}
		// The watchdog stays armed, so that a failed member is noticed even if all callers have very short deadlines. It
		// only tests the member, and so does no harm if the caller was merely impatient.
		if !retry.SleepJitter(ctx, retryInterval) {
			return resent, err
		}
		resent = true
	}
}

// patience returns how long a member may take to respond before it is suspected of having failed. It grows with the
// latency, or else every request over a slow network would open new connections.
func (c *cluster) patience() time.Duration {
	return min(max(3*time.Duration(c.latency.Load())/2, minPatience), driver.RequestTimeout)
}

// suspect checks the current member without allowing for its recent latency, which may be left over from a stall.
func (c *cluster) suspect() {
	c.latency.Store(0)
	c.startCheck()
}

// connect blocks until a health check has confirmed the current member or selected another.
func (c *cluster) connect(ctx context.Context) error {
	check := c.startCheck()
	select {
	case <-check.done:
		return check.err
	case <-c.ctx.Done():
		return classify(c.ctx.Err())
	case <-ctx.Done():
	}
	if denial := check.denial.Load(); denial != nil { // one silent member must not make it look like an outage
		return *denial
	}
	return classify(ctx.Err())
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
			check.err = c.selectMember(check)
			c.mu.Lock()
			defer c.mu.Unlock()
			c.check = nil
			close(check.done)
		})
	}
	return check
}

// A probe is the outcome of testing the current member or dialing a new one.
type probe struct {
	member *member // nil if err is set
	err    error
}

// selectMember keeps the current member if it responds promptly. Otherwise it dials every endpoint and switches to the
// first healthy one. The current endpoint is dialed again too, since it may be a load balancer or the connection may
// have been dropped. No request's context limits the check, so a slow handshake completes and serves a later request.
//
// Switching aborts every request and watch, which adds load to a cluster that is merely slow. A current member that
// has yet to respond is therefore kept unless another one beats it by a clear margin.
func (c *cluster) selectMember(check *healthCheck) error {
	current := c.current.Load()
	if current != nil && current.conn == nil {
		return nil
	}
	if len(c.client.Endpoints()) == 0 {
		return classify(clientv3.ErrNoAvailableEndpoints)
	}
	ctx, cancel := context.WithTimeout(c.ctx, netcall.ConnectTimeout)
	defer cancel()
	probes := make(chan probe)
	pending := 0

	var margin time.Duration
	if current.connected() {
		c.wg.Go(func() { c.testMember(ctx, current, probes) })
		select {
		case p := <-probes:
			if p.err == nil {
				return nil
			}
		case <-time.After(c.patience()):
			pending++ // it stays in the race, in case the whole cluster is slow
			margin = minPatience
		}
	}

	// Dial again at intervals, because a connection that was opened during a partition may never recover.
	redial := time.NewTicker(driver.RequestTimeout)
	defer redial.Stop()
	pending += c.dialAll(ctx, margin, probes)
	var err error
	for pending > 0 {
		select {
		case p := <-probes:
			if p.err == nil {
				c.switchTo(p.member)
				return nil
			}
			pending--
			if errors.Is(p.err, driver.ErrDenied) {
				check.denial.Store(&p.err)
			}
			if !errors.Is(err, driver.ErrDenied) {
				err = p.err
			}
		case <-redial.C:
			pending += c.dialAll(ctx, margin, probes)
		case <-ctx.Done():
			return cmp.Or(err, classify(ctx.Err()))
		}
	}
	return err
}

// testMember reports on probes whether m is healthy, unless ctx is done first.
func (c *cluster) testMember(ctx context.Context, m *member, probes chan<- probe) {
	start := driver.Now()
	p := probe{err: m.waitHealthy(ctx)}
	if p.err == nil {
		p.member = m
		c.latency.Store(int64(driver.Now().Sub(start)))
	}
	select {
	case probes <- p:
	case <-ctx.Done():
	}
}

// dialAll starts to dial every endpoint and returns their number. Each outcome is sent on probes unless ctx is done
// first, a success only after the given delay.
func (c *cluster) dialAll(ctx context.Context, delay time.Duration, probes chan<- probe) int {
	endpoints := c.client.Endpoints()
	for _, endpoint := range endpoints {
		c.wg.Go(func() {
			m, err := dialMember(ctx, c.client, endpoint)
			if err == nil {
				retry.Sleep(ctx, delay)
			}
			select {
			case probes <- probe{m, err}:
			case <-ctx.Done():
				m.close()
			}
		})
	}
	return len(endpoints)
}

func (c *cluster) switchTo(m *member) {
	previous := c.current.Swap(m)
	if previous != m {
		c.wg.Go(previous.close)
	}
}

// spawn runs task in the background with a context that close cancels. It does nothing after close.
func (c *cluster) spawn(task func(context.Context)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ctx.Err() == nil {
		c.wg.Go(func() { task(c.ctx) })
	}
}

func (c *cluster) close() {
	c.mu.Lock()
	c.cancel()
	c.mu.Unlock()
	c.wg.Wait()
	c.current.Load().close()
}
