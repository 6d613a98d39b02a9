//go:build linux

package worker

import (
	"context"
	"encoding/json"
	"errors"
	"log"
	"os"
	"path/filepath"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/integration/chaos/internal/history"
)

// A transfer is a detached lock that is waiting for any worker to adopt it.
type transfer struct {
	Handle string
	Grant  history.Event // its Deadline is the time until which Adopt must not return ErrLost
}

// passHandle adopts and releases the lock if it is detached, and otherwise acquires and detaches it. Workers publish
// and claim the handle by renaming a file, so each handle is used only once.
func (a *actor) passHandle(ctx context.Context) {
	published := filepath.Join(a.Dir, a.name)
	private := published + "." + a.Name
	if os.Rename(published, private) == nil {
		var t transfer
		data, err := os.ReadFile(private)
		if err := errors.Join(err, json.Unmarshal(data, &t)); err != nil {
			log.Fatal(err)
		}
		a.adopt(ctx, t)
	} else if t, ok := a.detach(ctx); ok {
		data, err := json.Marshal(t)
		if err := errors.Join(err, os.WriteFile(private, data, 0o600), os.Rename(private, published)); err != nil {
			log.Fatal(err)
		}
		// A worker that is behind schedule would otherwise adopt its own handle every time, and starve the others.
		sleep(ctx, a.upTo(2*a.interval))
		a.awaitClaim(ctx, published)
	}
}

// awaitClaim gives the other workers up to half a TTL to claim a published handle. On a slow store, they are in the
// middle of a failing attempt most of the time, and would miss a shorter opportunity.
func (a *actor) awaitClaim(ctx context.Context, published string) {
	ctx, cancel := context.WithTimeout(ctx, a.TTL/2)
	defer cancel()
	for {
		if _, err := os.Stat(published); err != nil || !sleep(ctx, retryDelay) {
			return
		}
	}
}

func (a *actor) detach(ctx context.Context) (t transfer, ok bool) {
	t.Grant = newGrant(a.name, 1)
	lease, err := a.client.TryAcquire(ctx, a.name)
	if err != nil {
		a.checkError(a.name, err)
		return t, false
	}
	a.use(lease, t.Grant, a.holdTime())
	t.Grant.Deadline = deadlineOf(lease)
	if t.Handle, err = lease.Detach(ctx); err != nil {
		a.checkError(a.name, err)
		a.checkLost(t.Grant, lease.Release())
		return t, false
	}
	return t, true
}

func (a *actor) adopt(ctx context.Context, t transfer) {
	grant := newGrant(a.name, 1)
	grant.Adopted = true
	lease, err := a.client.Adopt(ctx, t.Handle)
	// After a failed attempt, the handle is in use until that attempt's adoption lock has been cleaned up.
	for driver.IsTemporary(err) && sleep(ctx, retryDelay) {
		lease, err = a.client.Adopt(ctx, t.Handle)
	}
	switch {
	case err == nil:
		a.use(lease, grant, a.holdTime())
		a.checkLost(grant, lease.Release())
	case history.Now() < t.Grant.Deadline:
		a.checkLost(t.Grant, err)
	default:
		a.checkError(a.name, err)
	}
}
