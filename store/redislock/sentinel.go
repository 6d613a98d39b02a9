package redislock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/redis/rueidis"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/netcall"
	"github.com/holdfast-go/holdfast/driver/retry"
)

const (
	sentinelPollInterval = time.Second

	// epochLifetime is how long the highest epoch is remembered once no sentinel reports it. It must eventually be
	// forgotten, because epochs restart from zero when the sentinels are redeployed.
	epochLifetime = 10 * time.Second

	// maxSilence is how long a primary may have been out of touch with a majority of its sentinels, and still do without
	// a replica. Their pings and our polls account for 2 seconds. Sentinels need at least one for a promotion, and the
	// pause that follows has [driver.GraceMargin] for the rest.
	maxSilence = 3 * time.Second
)

// A sentinelWatcher tracks the address of a primary. It polls every sentinel and follows the one with the highest
// configuration epoch, which is how sentinels settle disagreements among themselves; see "Configuration propagation"
// in the Redis Sentinel documentation.
//
// Client libraries follow a single sentinel instead. If that sentinel is cut off from its peers together with the
// old primary, they never learn of the failover.
type sentinelWatcher struct {
	cfg    *config
	ctx    context.Context
	cancel context.CancelFunc
	wg     sync.WaitGroup

	mu         sync.Mutex
	discovered map[string]bool // by sentinel address
	primary    *primary
}

// A primary is a server that the sentinels have designated.
type primary struct {
	addr       string
	epoch      int64
	reportedAt driver.Instant
	replicas   int             // that the sentinels know of, and might promote
	inTouchAt  driver.Instant  // a sentinel has since heard from this server and from a majority; longAgo at first
	ctx        context.Context // canceled when the server is replaced
	cancel     context.CancelFunc
}

// watchSentinels starts a watcher and waits until it knows the primary. The first response may be out of date, so it
// allows one more poll interval for a majority of the configured sentinels to respond.
func watchSentinels(ctx context.Context, cfg *config) (*sentinelWatcher, error) {
	w := &sentinelWatcher{cfg: cfg, discovered: map[string]bool{}}
	w.ctx, w.cancel = context.WithCancel(context.Background())
	results := make(chan error, len(cfg.addrs))
	for _, addr := range cfg.addrs {
		w.wg.Go(func() {
			var once sync.Once // each sentinel reports only its first success or failure
			report := func(err error) { once.Do(func() { results <- err }) }
			for w.ctx.Err() == nil {
				err := w.watch(addr, func() { report(nil) })
				report(fmt.Errorf("sentinel %s: %w", addr, err))
				retry.SleepJitter(w.ctx, sentinelPollInterval)
			}
		})
	}

	var errs []error
	var timeout <-chan time.Time
	responses := 0
	for responses <= len(cfg.addrs)/2 && responses+len(errs) < len(cfg.addrs) {
		select {
		case err := <-results:
			if err != nil {
				errs = append(errs, err)
				continue
			}
			responses++
			if responses == 1 {
				timeout = time.After(sentinelPollInterval)
			}
		case <-timeout:
			return w, nil
		case <-ctx.Done():
			w.close()
			return nil, netcall.Classify(ctx.Err())
		}
	}
	if responses == 0 {
		w.close()
		return nil, errors.Join(errs...)
	}
	return w, nil
}

// watch polls one sentinel until an error occurs, calling polled after each success. A failover event triggers an
// immediate poll.
func (w *sentinelWatcher) watch(addr string, polled func()) error {
	options := w.cfg.clientOptions([]string{addr}, w.cfg.sentinelLogin)
	c, err := newRueidis(w.ctx, &options)
	if err != nil {
		return err
	}
	defer c.Close()
	events := make(chan struct{}, 1)
	w.wg.Go(func() {
		subscribe := c.B().Subscribe().Channel("+promoted-slave", "+switch-master").Build()
		for w.ctx.Err() == nil {
			err := c.Receive(w.ctx, subscribe, func(rueidis.PubSubMessage) {
				select {
				case events <- struct{}{}:
				default:
				}
			})
			if _, rejected := rueidis.IsRedisErr(err); rejected || errors.Is(err, rueidis.ErrClosing) {
				return
			}
			retry.SleepJitter(w.ctx, sentinelPollInterval)
		}
	})
	for {
		if err := w.poll(c); err != nil {
			return classify(wrapNetworkError(err))
		}
		polled()
		select {
		case <-events:
		case <-time.After(sentinelPollInterval):
		case <-w.ctx.Done():
			return w.ctx.Err()
		}
	}
}

func (w *sentinelWatcher) poll(c rueidis.Client) error {
	ctx, cancel := context.WithTimeout(w.ctx, driver.RequestTimeout)
	defer cancel()
	command := func(name string) rueidis.Completed {
		return c.B().Arbitrary("SENTINEL", name).Args(w.cfg.masterName).Build()
	}
	askedAt := driver.Now()
	// During a failover, SENTINEL MASTER pairs the new epoch with the old address, so read the address separately.
	results := c.DoMulti(ctx, command("MASTER"), command("GET-MASTER-ADDR-BY-NAME"), command("SENTINELS"))
	master, masterErr := results[0].AsStrMap()
	addr, addrErr := results[1].AsStrSlice()
	if err := cmp.Or(masterErr, addrErr); err != nil {
		return fmt.Errorf("look up master %q: %w", w.cfg.masterName, err)
	}
	if len(addr) != 2 {
		return fmt.Errorf("unexpected master address %q", addr)
	}
	report := &primary{
		addr: net.JoinHostPort(addr[0], addr[1]), epoch: parseInt(master["config-epoch"]),
		replicas: int(parseInt(master["num-slaves"])), inTouchAt: longAgo,
	}

	silences := []time.Duration{0} // of the sentinels that this one can reach, including itself
	peers, _ := results[2].ToArray()
	for _, peer := range peers {
		if fields, err := peer.AsStrMap(); err == nil && fields["flags"] == "sentinel" { // not marked as down
			w.discover(net.JoinHostPort(fields["ip"], fields["port"]))
			silences = append(silences, parseMillis(fields["last-ok-ping-reply"]))
		}
	}
	slices.Sort(silences)
	if majority := int(parseInt(master["num-other-sentinels"])+1)/2 + 1; len(silences) >= majority {
		silence := silences[majority-1]
		if report.addr == net.JoinHostPort(master["ip"], master["port"]) { // otherwise it has just been promoted
			silence = max(silence, parseMillis(master["last-ok-ping-reply"]))
		}
		report.inTouchAt = askedAt.Add(-silence)
	}
	w.update(report)
	return nil
}

var errCutOff = &driver.PausedError{
	Reason: "the primary is out of touch with a replica and with a majority of the sentinels, and may have been " +
		"replaced (if sentinels or replicas are gone for good, run SENTINEL RESET on each remaining sentinel)",
}

// checkMajority returns an error if the primary must not confirm a call that the given number of replicas have. That is
// if there is another replica, and the sentinels that could promote it may be unable to reach the primary. It returns
// nil if w is.
func (w *sentinelWatcher) checkMajority(confirming int) error {
	if w == nil {
		return nil
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if p := w.primary; confirming < p.replicas && p.inTouchAt < driver.Now().Add(-maxSilence) {
		return errCutOff
	}
	return nil
}

// discover watches a sentinel that is not in the URL, for as long as it responds.
func (w *sentinelWatcher) discover(addr string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.discovered[addr] || slices.Contains(w.cfg.addrs, addr) {
		return
	}
	w.discovered[addr] = true
	w.wg.Go(func() {
		_ = w.watch(addr, func() {})
		retry.SleepJitter(w.ctx, 5*sentinelPollInterval) // before it can be discovered again
		w.mu.Lock()
		defer w.mu.Unlock()
		delete(w.discovered, addr)
	})
}

// update records one sentinel's view. If that replaces the primary, connections to the old one are closed.
func (w *sentinelWatcher) update(report *primary) {
	w.mu.Lock()
	defer w.mu.Unlock()
	report.reportedAt = driver.Now()
	if p := w.primary; p != nil {
		current := report.epoch > p.epoch || report.epoch == p.epoch && report.addr == p.addr
		if !current && report.reportedAt.Sub(p.reportedAt) < epochLifetime {
			return
		}
		if report.addr == p.addr {
			p.epoch = report.epoch
			p.reportedAt = report.reportedAt
			p.replicas = report.replicas
			p.inTouchAt = max(p.inTouchAt, report.inTouchAt)
			return
		}
		p.cancel()
	}
	w.primary = report
	w.primary.ctx, w.primary.cancel = context.WithCancel(w.ctx)
}

// dialPrimary returns a connection that is closed when its server stops being the primary.
func (w *sentinelWatcher) dialPrimary(ctx context.Context) (net.Conn, error) {
	w.mu.Lock()
	p := w.primary
	w.mu.Unlock()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(p.ctx, cancel)()
	conn, err := w.cfg.dial(ctx, p.addr)
	if err != nil {
		return nil, err
	}
	return primaryConn{conn, context.AfterFunc(p.ctx, func() { _ = conn.Close() })}, nil
}

func (w *sentinelWatcher) close() {
	w.cancel()
	w.wg.Wait()
}

type primaryConn struct {
	net.Conn
	stopWatching func() bool
}

func (c primaryConn) Close() error {
	c.stopWatching()
	return c.Conn.Close()
}
