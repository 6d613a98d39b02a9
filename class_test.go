package holdfast_test

import (
	"bytes"
	"log"
	"log/slog"
	"strings"
	"testing"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/holdfasttest"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/store/fallback"
	"github.com/holdfast-go/holdfast/store/quorum"
)

const (
	evictionWarning = "The server evicts locks."
	classWarning    = "class is lowered to best-effort: " + evictionWarning
)

// evicting makes a store of the given class report a setting that calls for best-effort.
func evicting(s driver.Store, class driver.Class) driver.Store {
	return storetest.WithInfo(s, func(i *driver.Info) {
		i.Class = class
		i.Lower(evictionWarning)
	})
}

func TestLoweredClassIsAnnouncedOnce(t *testing.T) {
	lowered := func() driver.Store { return evicting(holdfasttest.New(), driver.ClassSinglePrimary) }
	for name, test := range map[string]struct {
		store func(*testing.T) driver.Store
		want  int
	}{
		"Lowered":    {func(*testing.T) driver.Store { return lowered() }, 1},
		"OpenedLate": {func(t *testing.T) driver.Store { return openLate(t, lowered()) }, 1},
		"Fallback":   {func(*testing.T) driver.Store { return fallback.New(lowered(), fallback.None) }, 1},
		"FullClass":  {func(*testing.T) driver.Store { return holdfasttest.New() }, 0},
		"BestEffort": {func(*testing.T) driver.Store { return evicting(holdfasttest.New(), driver.ClassBestEffort) }, 0},
		"Quorum": {func(t *testing.T) driver.Store {
			s, err := quorum.New(t.Context(), lowered(), lowered(), lowered())
			wantErr(t, err)
			return s
		}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T, _ *holdfasttest.Store) {
				var logged bytes.Buffer
				c := newClient(t, test.store(t), &holdfast.Options{Logger: slog.New(slog.NewTextHandler(&logged, nil))})
				for _, name := range []string{"first", "second"} {
					wantErr(t, acquire(t, c, name).Release())
					if n := strings.Count(logged.String(), classWarning); n != test.want {
						t.Errorf("%d announcements after the %s lease, want %d:\n%s", n, name, test.want, &logged)
					}
				}
			})
		})
	}
}

func TestLoweredClassIsAnnouncedWithoutLoggerOrLease(t *testing.T) {
	var logged bytes.Buffer
	defer log.SetOutput(log.Writer())
	log.SetOutput(&logged) // where slog.Default writes
	bubble(t, func(t *testing.T, store *holdfasttest.Store) {
		held := acquire(t, newClient(t, store, nil), "job")
		_, err := newClient(t, evicting(store, driver.ClassSinglePrimary), nil).TryAcquire(t.Context(), "job")
		wantErr(t, err, holdfast.ErrHeld)
		wantErr(t, held.Release())
	})
	if !strings.Contains(logged.String(), classWarning) {
		t.Errorf("the log lacks the announcement:\n%s", &logged)
	}
}
