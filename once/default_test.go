package once_test

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/jobs"
	"github.com/holdfast-go/holdfast/once"
	"github.com/holdfast-go/holdfast/store/fallback"
	"github.com/holdfast-go/holdfast/store/memlock"
)

// useDefaultResults gives the fixture a runner that has only a new client of store.
func (f *fixture) useDefaultResults(store driver.Store) {
	locks := storetest.NewClient(f, store, nil)
	f.Runner = &once.Runner{Locks: locks}
}

func TestDefaultResultsAreOpenedOnceForEachClient(t *testing.T) {
	withFixture(t, func(f *fixture) {
		// The result store takes a second to open, as a database's can.
		var opens atomic.Int32
		store := storetest.WithResultsFunc(f.lockStore, func(ctx context.Context) (driver.ResultStore, error) {
			opens.Add(1)
			time.Sleep(time.Second)
			return f.lockStore.Results(ctx)
		})
		f.useDefaultResults(store)
		var requests sync.WaitGroup
		for i := range 100 {
			requests.Go(func() {
				time.Sleep(time.Duration(i) * 20 * time.Millisecond) // half of them arrive while the store is opening
				runner := (&once.Runner{Locks: f.Locks}).WithPayload(nil)
				_, err := once.Do(f.Context(), runner, fmt.Sprint(i), func(context.Context) (int, error) { return i, nil })
				if err != nil {
					f.Error(err)
				}
			})
		}
		requests.Wait()
		if n := opens.Load(); n != 1 {
			f.Errorf("the result store was opened %d times, want once", n)
		}
	})
}

func TestEveryMethodUsesDefaultResults(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.useDefaultResults(f.lockStore)
		if size := f.MaxResultSize(); size < once.MaxSize/2 {
			f.Errorf("MaxResultSize = %d before the first run", size)
		}
		f.want(1, nil, succeed)
		f.useDefaultResults(f.lockStore) // another process
		f.want(1, nil, succeed)

		_, err := f.Forget(f.Context(), "k")
		storetest.Must(f.T, err)
		f.want(2, nil, succeed)

		_, err = f.Purge(f.Context(), "")
		storetest.Must(f.T, err)
		f.want(3, nil, succeed)
	})
}

func TestFirstCallWaitsOutOutage(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.useDefaultResults(f.lockStore)
		f.lockStore.SetDown(true)
		time.AfterFunc(time.Minute, func() { f.lockStore.SetDown(false) })
		f.want(0, holdfast.ErrUnavailable, succeed, holdfast.Wait(5*time.Second))
		f.want(1, nil, succeed)

		f.useDefaultResults(f.lockStore)
		f.lockStore.SetDown(true)
		storetest.Must(f.T, f.Locks.Close())
		f.want(0, holdfast.ErrClosed, succeed)
	})
}

func TestDefaultResultsRefuseFallback(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.useDefaultResults(fallback.New(f.lockStore, fallback.None))
		// Job records do use the primary's result store, which must not make it the runner's default.
		_, err := jobs.New(f.Locks, nil).Get(f.Context(), "report")
		storetest.WantError(f.T, "Get", err, jobs.ErrNotFound)
		f.want(0, holdfast.ErrUnsupported, succeed)
	})
}

func TestHandlerWithoutResultStoreIsMisconfigured(t *testing.T) {
	withService(t, func(s *service) {
		s.useDefaultResults(memlock.New())
		s.handler.Runner = s.Runner
		s.send(post(""), 500, 0)
	})
}
