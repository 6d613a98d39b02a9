package zklock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/dsn"
	"github.com/holdfast-go/holdfast/store/zklock/internal/zk"
)

// Open makes a client of the locks in the ensemble at a URL. o may be nil. See [OpenStore].
func Open(ctx context.Context, url string, o *holdfast.Options) (*holdfast.Client, error) {
	store, err := OpenStore(ctx, url, cmp.Or(o, &holdfast.Options{}).TTL)
	if err != nil {
		return nil, err
	}
	return holdfast.New(store, o)
}

// OpenStore makes a store from a URL, and fails if no server answers, or if it is too old, or if the user lacks a
// right:
//
//	zookeeper://[USER:PASSWORD@]HOST[:2181],…[/ROOT]
//
// All nodes are below ROOT, which is /holdfast if it is not given. With zookeepers it uses TLS. Parameters are
// password_file, password_env, ca, cert and key.
func OpenStore(ctx context.Context, url string, ttl time.Duration) (driver.Store, error) {
	u := dsn.Parse(url, "2181", "zookeeper", "zk")
	s := &Store{acl: zk.Anyone, root: strings.TrimSuffix(u.Path, "/"), ttl: cmp.Or(ttl, driver.DefaultTTL)}
	s.config = zk.Config{Servers: u.Hosts, TLS: u.TLS(), Login: u.Login(), Timeout: timeout(s.ttl)}
	if u.Path == "" {
		s.root = "/holdfast"
	}
	if strings.Contains(s.root+"/", "//") || strings.Contains(s.root+"/", "/./") || strings.Contains(s.root+"/", "/../") {
		u.Problem("the path has an empty part, . or ..")
	}
	if err := u.Err(); err != nil {
		return nil, err
	}
	user, _, err := s.config.Login()
	if err != nil {
		return nil, err
	}
	if user != "" {
		s.acl = zk.Creator
	}
	s.session = zk.Open(s.config)
	if err := s.check(ctx); err != nil {
		return nil, errors.Join(err, s.Close())
	}
	return s, nil
}

// check tries what locks need.
func (s *Store) check(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	ops := s.parents(s.root + "/holdfast-check")
	first := len(ops) - 1
	ops = append(ops, zk.Delete(s.root+"/holdfast-check"), zk.GetChildren(s.top()), zk.GetEphemerals("/"))
	replies, err := s.session.Do(ctx, ops...)
	if err != nil {
		return err
	}
	for _, r := range replies[first:] {
		if errors.Is(r.Err, zk.ErrUnimplemented) {
			return errors.New("ZooKeeper is too old: 3.6 or later is needed")
		}
		if r.Err != nil && !errors.Is(r.Err, zk.ErrNodeExists) && !errors.Is(r.Err, zk.ErrNoNode) {
			return fmt.Errorf("create, read and delete nodes below %s/: %w", s.root, r.Err)
		}
	}
	return nil
}
