package audit

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/delegate"
	"github.com/holdfast-go/holdfast/internal/lazystore"
	"github.com/holdfast-go/holdfast/internal/runrecord"
)

// historyLength is the number of breaks in a lock's history. A job's record has as many runs.
const historyLength = 20

// A history repeats the audit records of a lock's latest breaks under one key, newest first. Finding them in the log
// would take a scan, which on Redis visits every key of the application too.
type history []Record

// historyKey includes the version of the format, so that a later format can have other keys.
func historyKey(name string) string {
	sum := sha256.Sum256([]byte(name))
	return runrecord.ReservedPrefix + "breaks/1/" + hex.EncodeToString(sum[:16])
}

func parseHistory(value string) (h history, err error) {
	if value != "" {
		err = json.Unmarshal([]byte(value), &h)
	}
	return h, err
}

// addToHistory adds r to the history of its lock, unless an earlier attempt has.
func addToHistory(ctx context.Context, results driver.ResultStore, r *Record) error {
	key := historyKey(r.Name)
	for {
		old, err := results.Load(ctx, key)
		if err != nil {
			return err
		}
		h, _ := parseHistory(old) // a damaged history starts over
		if slices.ContainsFunc(h, func(other Record) bool { return other.Time.Equal(r.Time) && other.Owner == r.Owner }) {
			return nil
		}
		h = append(slices.DeleteFunc(h, isExpired), *r)
		slices.SortFunc(h, func(a, b Record) int { return b.Time.Compare(a.Time) })
		value, _ := json.Marshal(h[:min(len(h), historyLength)]) // cannot fail for these types
		if string(value) == old {
			return nil // r is older than all that the history has room for
		}
		swapped, err := results.CompareAndSwap(ctx, key, old, string(value), Retention)
		if swapped || err != nil {
			return err
		}
	}
}

func isExpired(r Record) bool { return time.Since(r.Time) > Retention }

// removedHolder reports whether r describes the break of a holder, rather than of a waiter or another action.
func (r *Record) removedHolder() bool { return r.Action == ActionBreak && !r.Waiter }

// Breaks returns the records of the latest holders that were removed from the lock with the given full name, newest
// first. It returns none if the store cannot keep an audit log. It blocks until the store responds or ctx is done.
func Breaks(ctx context.Context, store driver.Store, name string) ([]Record, error) {
	store, err := lazystore.Underlying(ctx, store)
	if err != nil {
		return nil, err
	}
	if daemon, ok := delegate.Of[Daemon](store); ok {
		return breaksInLog(ctx, daemon, name)
	}
	provider, ok := store.(driver.ResultProvider)
	if !ok {
		return nil, nil
	}
	results, err := provider.Results(ctx)
	if errors.Is(err, driver.ErrUnsupported) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	value, err := results.Load(ctx, historyKey(name))
	if err != nil {
		return nil, err
	}
	h, err := parseHistory(value)
	if err != nil {
		return nil, fmt.Errorf("the history of breaks is damaged: %w", err)
	}
	return slices.DeleteFunc(h, isExpired), nil
}

// breaksInLog implements Breaks for a daemon, which also has the records that its store could not take.
func breaksInLog(ctx context.Context, daemon Daemon, name string) ([]Record, error) {
	var breaks []Record
	for r, err := range daemon.AuditLog(ctx, name) {
		if err != nil {
			return nil, err
		}
		if r.Name == name && r.removedHolder() {
			breaks = append(breaks, r)
		}
	}
	return breaks, nil
}
