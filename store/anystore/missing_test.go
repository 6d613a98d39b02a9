package anystore_test

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/store/anystore"
	"github.com/holdfast-go/holdfast/store/daemonlock"
	"github.com/holdfast-go/holdfast/store/etcdlock"
	"github.com/holdfast-go/holdfast/store/filelock"
	"github.com/holdfast-go/holdfast/store/hazelcastlock"
	"github.com/holdfast-go/holdfast/store/kubelock"
	"github.com/holdfast-go/holdfast/store/memcachelock"
	"github.com/holdfast-go/holdfast/store/mongolock"
	"github.com/holdfast-go/holdfast/store/mysqllock"
	"github.com/holdfast-go/holdfast/store/pglock"
	"github.com/holdfast-go/holdfast/store/redislock"
	"github.com/holdfast-go/holdfast/store/s3lock"
	"github.com/holdfast-go/holdfast/store/zklock"
)

// A program passes an empty URL if it reads HOLDFAST_STORE, and that is not set.
func TestEmptyURLNamesBothSettings(t *testing.T) {
	for name, open := range map[string]func(context.Context, string, *holdfast.Options) (*holdfast.Client, error){
		"anystore": anystore.Open, "filelock": filelock.Open, "mongolock": mongolock.Open,
		"mysqllock": mysqllock.Open, "pglock": pglock.Open, "redislock": redislock.Open,
		"daemonlock": daemonlock.Open, "etcdlock": etcdlock.Open, "hazelcastlock": hazelcastlock.Open,
		"kubelock": kubelock.Open, "memcachelock": memcachelock.Open, "s3lock": s3lock.Open, "zklock": zklock.Open,
	} {
		_, err := open(t.Context(), "", nil)
		if !errors.Is(err, holdfast.ErrInvalid) || !strings.Contains(err.Error(), "HOLDFAST_STORE") ||
			!strings.Contains(err.Error(), "HOLDFAST_PREFIX") {
			t.Errorf("%s.Open = %v, want ErrInvalid with both settings", name, err)
		}
	}
}
