package main

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/embed"
	"go.uber.org/zap"
	"golang.org/x/sys/unix"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/once"
	"github.com/holdfast-go/holdfast/store/etcdlock"
)

// ownStore is an etcd of this process.
type ownStore struct {
	driver.Store
	client *clientv3.Client
	server *embed.Etcd
	lock   *os.File // the directory, so that no other process uses it
}

// openOwn starts an etcd with its data in a directory, which it makes. Only this user can reach it.
func openOwn(ctx context.Context, dir string) (driver.Store, error) {
	dir, err := filepath.Abs(dir)
	if err == nil {
		err = os.MkdirAll(dir, 0o700)
	}
	if err != nil {
		return nil, err
	}
	clients, peers := filepath.Join(dir, "etcd.sock"), filepath.Join(dir, "peer.sock")
	if len(clients) > 100 {
		return nil, fmt.Errorf("the path of the data directory %s is too long for a socket in it: at most 90 bytes", dir)
	}
	lock, err := os.Open(dir)
	if err == nil {
		err = unix.Flock(int(lock.Fd()), unix.LOCK_EX|unix.LOCK_NB)
	}
	if err != nil {
		return nil, fmt.Errorf("%s is used by another holdfastd: %w", dir, err)
	}
	config := embed.NewConfig()
	config.Dir, config.LogLevel = filepath.Join(dir, "etcd"), "fatal"
	config.ListenClientUrls = []url.URL{{Scheme: "unix", Path: clients}}
	config.ListenPeerUrls = []url.URL{{Scheme: "unix", Host: peers}} // it has none, but wants to listen
	config.InitialCluster = config.InitialClusterFromName(config.Name)
	config.TickMs, config.ElectionMs = 10, 100 // it is alone, and elects itself
	config.AutoCompactionMode, config.AutoCompactionRetention = "revision", "10000"
	config.EnableGRPCGateway = false

	s := &ownStore{lock: lock}
	if s.server, err = embed.StartEtcd(config); err != nil {
		return nil, fmt.Errorf("start etcd in %s: %w", dir, err)
	}
	select {
	case <-s.server.Server.ReadyNotify():
	case err = <-s.server.Err():
	case <-ctx.Done():
		err = ctx.Err()
	}
	if err == nil {
		s.client, err = clientv3.New(clientv3.Config{
			Endpoints: []string{"unix://" + clients}, Logger: zap.NewNop(), DialTimeout: 10 * time.Second,
		})
	}
	if err == nil { // a disk that was full leaves an alarm, which refuses all writes
		_, err = s.client.AlarmDisarm(ctx, &clientv3.AlarmMember{})
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("start etcd in %s: %w", dir, err), s.Close())
	}
	s.Store = etcdlock.New(s.client)
	return s, nil
}

// Info implements [driver.Store].
func (s *ownStore) Info() driver.Info {
	info := s.Store.Info()
	info.Class = driver.ClassC // it is alone
	return info
}

// Close implements [driver.Store].
func (s *ownStore) Close() error {
	var errs []error
	if s.Store != nil {
		errs = append(errs, s.Store.Close())
	}
	if s.client != nil {
		errs = append(errs, s.client.Close())
	}
	s.server.Close()
	return errors.Join(append(errs, s.lock.Close())...)
}

// Results implements [once.ResultProvider], which embedding driver.Store does not promote.
func (s *ownStore) Results(ctx context.Context) (once.ResultStore, error) {
	return once.ResultsOf(ctx, s.Store)
}
