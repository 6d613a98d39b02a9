package hazelcastlock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/dsn"
)

// Open makes a client of the locks in the cluster at a URL. o may be nil. See [OpenStore].
func Open(ctx context.Context, url string, o *holdfast.Options) (*holdfast.Client, error) {
	store, err := OpenStore(ctx, url, cmp.Or(o, &holdfast.Options{}).TTL)
	if err != nil {
		return nil, err
	}
	return holdfast.New(store, o)
}

// OpenStore makes a store from a URL, and fails if no member answers, or if the cluster has no CP Subsystem:
//
//	hazelcast://[USER:PASSWORD@]HOST[:5701],…[/CLUSTER]
//
// CLUSTER is the name of the cluster, dev if it is not given. With hazelcasts it uses TLS. Parameters are
// password_file, password_env, ca, cert and key.
func OpenStore(ctx context.Context, url string, ttl time.Duration) (driver.Store, error) {
	u := dsn.Parse(url, "5701", "hazelcast")
	host, _ := os.Hostname()
	s := &Store{
		hosts: u.Hosts, tls: u.TLS(), login: u.Login(), cluster: cmp.Or(strings.Trim(u.Path, "/"), "dev"), id: newUUID(),
		name:    fmt.Sprintf("%s/%s[%d]", host, filepath.Base(os.Args[0]), os.Getpid()),
		dialing: make(gate, 1), making: make(gate, 1),
	}
	if err := u.Err(); err != nil {
		return nil, err
	}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	if _, err := s.live(ctx, cmp.Or(ttl, driver.DefaultTTL), driver.Now()); err != nil {
		return nil, errors.Join(err, s.Close())
	}
	return s, nil
}
