// Package stores opens a lock store by its URL, for the programs of this module.
package stores

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/store/daemonlock"
	"github.com/holdfast-go/holdfast/store/etcdlock"
	"github.com/holdfast-go/holdfast/store/filelock"
	"github.com/holdfast-go/holdfast/store/hazelcastlock"
	"github.com/holdfast-go/holdfast/store/memcachelock"
	"github.com/holdfast-go/holdfast/store/memlock"
	"github.com/holdfast-go/holdfast/store/mysqllock"
	"github.com/holdfast-go/holdfast/store/pglock"
	"github.com/holdfast-go/holdfast/store/redislock"
	"github.com/holdfast-go/holdfast/store/zklock"
)

type opener = func(context.Context, string) (driver.Store, error)

// openers has the stores by the first word of their schemes, without the s for TLS.
var openers = map[string]opener{
	"etcd":       etcdlock.OpenStore,
	"file":       filelock.OpenStore,
	"hazelcast":  hazelcastlock.OpenStore,
	"holdfast":   daemonlock.OpenStore,
	"memcached":  memcachelock.OpenStore,
	"memory":     openMemory,
	"mysql":      mysqllock.OpenStore,
	"postgres":   pglock.OpenStore,
	"postgresql": pglock.OpenStore,
	"redis":      redislock.OpenStore,
	"redlock":    redislock.OpenStore,
	"zookeeper":  zklock.OpenStore,
}

var memory = memlock.New()

func openMemory(_ context.Context, url string) (driver.Store, error) {
	if url != "memory://" {
		return nil, fmt.Errorf("%w URL: nothing follows memory://", driver.ErrInvalid)
	}
	return memory, nil
}

// Open opens a store. It fails with ErrInvalid if the URL can never work, which it finds before it asks the store,
// and with ErrUnavailable if the store does not answer. All clients of memory:// in this process share one store.
func Open(ctx context.Context, url string) (driver.Store, error) {
	scheme, _, ok := strings.Cut(url, "://")
	scheme, _, _ = strings.Cut(scheme, "+")
	open := openers[scheme]
	if open == nil {
		open = openers[strings.TrimSuffix(scheme, "s")]
	}
	if open == nil || !ok {
		return nil, fmt.Errorf("%w URL: it must begin with %s://", driver.ErrInvalid, strings.Join(Schemes(), "://, "))
	}
	return open(ctx, url)
}

// Schemes lists the stores, by the first words of their URLs.
func Schemes() []string { return slices.Sorted(maps.Keys(openers)) }
