package zklock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"path"
	"strings"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/dsn"
	"github.com/holdfast-go/holdfast/store/zklock/internal/zk"
)

// Open connects to the ensemble at url and returns a client whose locks all have the TTL in opts. A nil opts selects
// the defaults. See [OpenStore] for the URL format and errors.
func Open(ctx context.Context, url string, opts *holdfast.Options) (*holdfast.Client, error) {
	store, err := OpenStore(ctx, url, cmp.Or(opts, &holdfast.Options{}).TTL)
	if err != nil {
		return nil, err
	}
	return holdfast.New(store, opts)
}

// OpenStore connects to the ensemble at url and blocks until it has a session. The store accepts only requests with
// the given ttl, which must be at least a second; zero means [driver.DefaultTTL]. The URL has the form
//
//	zookeeper://[USER:PASSWORD@]HOST[:2181][,HOST...][/ROOT][?PARAMETERS]
//
// All nodes are created under ROOT, which defaults to /holdfast. The scheme can be shortened to zk; zookeepers and zks
// use TLS. The parameters are password_file, password_env, tls, ca, cert, key and connect_timeout.
//
// OpenStore returns [driver.ErrUnavailable] if no server with a quorum responds, and [driver.ErrInvalid] for a
// malformed URL, a TTL that the server does not allow, or a standalone server listed alongside other hosts. It also
// fails if the server is older than 3.6 or the user lacks a required permission.
func OpenStore(ctx context.Context, url string, ttl time.Duration) (driver.Store, error) {
	s, err := newStore(url, cmp.Or(ttl, driver.DefaultTTL))
	if err != nil {
		return nil, err
	}
	s.session = zk.Open(s.config)
	if err := s.checkServer(ctx); err != nil {
		s.session.Disconnect()
		return nil, err
	}
	ctx, s.stopSweeps = context.WithCancel(context.Background())
	s.wg.Go(func() { s.sweepLoop(ctx) })
	return s, nil
}

// newStore validates the URL and TTL and returns an unconnected store.
func newStore(url string, ttl time.Duration) (*Store, error) {
	u := dsn.Parse(url, "2181", "zookeeper", "zk")
	u.Alias("timeout", "connect_timeout", nil)
	connectTimeout := driver.RequestTimeout
	if len(u.Hosts) > 1 {
		connectTimeout = time.Second // leave time to try the other servers
	}
	s := &Store{
		config: zk.Config{
			Servers: u.Hosts, TLS: u.TLS(), Login: u.Credentials(),
			ConnectTimeout: cmp.Or(u.Duration("connect_timeout", 0), connectTimeout),
			SessionTimeout: sessionTimeout(ttl),
			TTL:            ttl,
		},
		root:        cmp.Or(strings.TrimSuffix(u.Path, "/"), "/holdfast"),
		acl:         zk.Anyone,
		ttl:         ttl,
		maxSequence: math.MaxInt32 - 1,
		contenders:  contenderTable{active: map[string]*contender{}, prefixes: map[string]bool{}},
		sweepNeeded: make(chan struct{}, 1),
	}
	if s.root == "/" || path.Clean(s.root) != s.root {
		u.Errorf(`the root path must not contain an empty, "." or ".." element`)
	}
	limits := driver.Info{MinTTL: time.Second}
	if err := errors.Join(u.Err(), limits.CheckTTL(ttl)); err != nil {
		return nil, err
	}
	user, _, err := s.config.Login()
	if user != "" {
		s.acl = zk.Creator
	}
	return s, err
}

// sessionTimeout returns the session timeout for a TTL. It is a third longer, because the leader expires sessions but
// learns of a client's activity only when the client's server next reports it.
func sessionTimeout(ttl time.Duration) time.Duration { return (ttl + ttl/3).Truncate(time.Millisecond) }

// checkServer waits for the session and verifies the server's settings, version, permissions and topology.
func (s *Store) checkServer(ctx context.Context) error {
	if err := s.session.WaitConnected(ctx); err != nil {
		return s.explainTimeout(err)
	}
	probe := s.root + "/.probe" // no escaped name begins with a dot
	replies, err := s.createDir(ctx, s.session, probe,
		zk.Delete(probe), zk.GetChildren(s.root), zk.GetData("/zookeeper/config"), zk.GetEphemerals(s.root))
	if err != nil {
		return err
	}
	children, config, ephemerals := replies[1], replies[2], replies[3]
	members, _, configErr := config.Node()
	switch {
	case errors.Is(ephemerals.Err, zk.ErrUnimplemented):
		return errors.New("zookeeper: the server is too old; version 3.6 or later is required")
	case replies[0].Err != nil && !errors.Is(replies[0].Err, zk.ErrNoNode): // other clients use the same probe
		return fmt.Errorf("delete nodes under %s: %w", s.root, replies[0].Err)
	case children.Err != nil:
		return fmt.Errorf("read nodes under %s: %w", s.root, children.Err)
	case configErr == nil && members == "" && len(s.config.Servers) > 1:
		return fmt.Errorf("%w URL: it lists %d hosts, but one is a standalone server that shares no locks with the "+
			"others; list only that server, or the members of one ensemble", driver.ErrInvalid, len(s.config.Servers))
	case uint64(children.Zxid) > driver.MaxToken:
		return fmt.Errorf("zookeeper: epoch %d is too large for fencing tokens; use an ensemble whose epoch is at most %d",
			children.Zxid>>32, driver.MaxToken>>32)
	}
	return nil
}

// explainTimeout converts a rejected session timeout into an error about the TTL, and returns other errors unchanged.
func (s *Store) explainTimeout(err error) error {
	var offer zk.SessionTimeoutError
	if !errors.As(err, &offer) {
		return err
	}
	remedy := "raise maxSessionTimeout"
	if offer.Offered > offer.Requested {
		remedy = "lower minSessionTimeout"
	}
	return &driver.SessionTTLError{
		Requested: s.ttl, Nearest: offer.Offered * 3 / 4,
		Remedy: fmt.Sprintf("%s to %d on the ZooKeeper servers", remedy, offer.Requested.Milliseconds()),
	}
}
