// Package runrecord implements the protocol by which package once and the daemon record idempotent runs.
//
// Each idempotency key has a lock and a record, both named PREFIX + "once/" + KEY. The caller manages the lock:
//
//  1. Call [Attempt.Lookup]. If there is a result, replay it.
//  2. Acquire the lock exclusively and call [Attempt.Begin], which also may find a result.
//  3. Do the work. Call [Attempt.Finish] if it succeeded, or [Attempt.Retract] if it certainly had no effect. Calling
//     neither leaves the run interrupted, as a crash does.
//  4. Release the lock.
//
// The steps may run in different processes, with a detached lock held in between, and each can be retried. Every write
// is a compare-and-swap, so an attempt that has lost its lock cannot overwrite its successor's result.
package runrecord

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

// Errors that describe a key's record. Package once exports and documents them.
var (
	ErrInterrupted = errors.New("previous run was interrupted; outcome unknown")
	ErrMismatch    = errors.New("key was already used with a different payload")
	ErrTooLarge    = errors.New("previous run completed, but its result was too large to store")
	ErrUnencodable = errors.New("previous run completed, but its result could not be encoded as JSON")
)

// MaxHeaderSize is the number of bytes reserved for the part of a record that precedes the result.
const MaxHeaderSize = 4096

const (
	defaultRetention = 24 * time.Hour
	maxRetention     = 100 * 365 * 24 * time.Hour
	runAllowance     = 24 * time.Hour // added to the retention of an unfinished record, to cover the run itself
)

// runHeaderPrefix is how every encoded Record begins unless it is a tombstone.
const runHeaderPrefix = `{"run":`

// Record is the state of a key. It is stored as one line of JSON followed by the result.
//
// A record without a RunID is a tombstone: the key is free to run. Deleting the record instead would allow a delayed
// write that expects a missing key to succeed.
type Record struct {
	RunID      string        `json:"run,omitempty"`
	BeginID    string        `json:"begin,omitempty"`    // distinguishes repeated calls to Begin for one run
	PreviousID string        `json:"previous,omitempty"` // the interrupted run that this one replaced
	Payload    string        `json:"payload,omitempty"`  // see HashPayload
	Label      string        `json:"label,omitempty"`
	UpdatedAt  time.Time     `json:"updated_at,omitzero"`
	Retention  time.Duration `json:"retention_ns,omitempty"`
	AtMostOnce bool          `json:"at_most_once,omitempty"`
	Nonce      string        `json:"nonce,omitempty"`     // makes every stored value unique
	Forgotten  bool          `json:"forgotten,omitempty"` // marks the tombstone that Forget leaves

	// Interruptions counts the runs before this one that began, and were neither finished nor retracted.
	Interruptions int `json:"interruptions,omitempty"`

	Done        bool   `json:"done,omitempty"`
	TooLarge    bool   `json:"too_large,omitempty"`
	Unencodable bool   `json:"unencodable,omitempty"`
	Result      []byte `json:"-"`
}

// HashPayload returns the digest that binds a key to a payload.
func HashPayload(payload []byte) string {
	sum := sha256.Sum256(payload)
	return hex.EncodeToString(sum[:])
}

// Parse decodes a stored value, whose result may be truncated. The empty string yields the zero Record.
func Parse(value string) (Record, error) {
	var r Record
	if value == "" {
		return r, nil
	}
	header, result, _ := strings.Cut(value, "\n")
	if err := json.Unmarshal([]byte(header), &r); err != nil {
		return Record{}, fmt.Errorf("corrupt record (forget the key to let it run again): %w", err)
	}
	r.Result = []byte(result)
	if r.PreviousID != "" {
		r.Interruptions = max(r.Interruptions, 1) // older versions do not write the count
	}
	return r, nil
}

// Begins reports whether replacing the stored value old with value starts a run.
func Begins(old, value string) bool {
	if !IsRun(value) {
		return false
	}
	before, _ := Parse(old[:min(len(old), MaxHeaderSize)])
	after, _ := Parse(value[:min(len(value), MaxHeaderSize)])
	return after.BeginID != "" && after.BeginID != before.BeginID
}

// Encode returns the value to store, which differs on every call.
func (r Record) Encode() string {
	r.Nonce = rand.Text()
	header, _ := json.Marshal(r) // no field can fail to encode
	return string(header) + "\n" + string(r.Result)
}

// TTL returns how long the store should keep r.
func (r Record) TTL() time.Duration {
	if r.Done {
		return r.Retention
	}
	return r.Retention + runAllowance
}

// Finished returns r completed with a JSON result, which is dropped if it does not fit in store. An empty result
// means that encoding failed.
func (r Record) Finished(result []byte, store driver.ResultStore) Record {
	r.Done = true
	r.UpdatedAt = now()
	// Dropping these makes room for the flags, so that a record without its result never outgrows the unfinished one.
	r.BeginID = ""
	r.PreviousID = ""
	switch {
	case len(result) == 0:
		r.Unencodable = true
	case len(result) > MaxResultSize(store):
		r.TooLarge = true
	default:
		r.Result = result
	}
	return r
}

// withoutResult returns the finished record r as it is stored when there is no room for its result.
func (r Record) withoutResult() Record {
	if len(r.Result) > 0 {
		r.Result = nil
		r.TooLarge = true
	}
	return r
}

// retracted returns the record that undoes r: a tombstone, or an interrupted run if r replaced one.
func (r Record) retracted() Record {
	if r.Interruptions == 0 {
		return Record{}
	}
	r.RunID = cmp.Or(r.PreviousID, "unknown") // the ID is missing if r was itself restored by a retraction
	r.PreviousID = ""
	r.Interruptions--
	return r
}

func now() time.Time { return time.Now().UTC().Truncate(time.Millisecond) }

// Forget replaces the named record, even a corrupt one, with a tombstone and returns it. The RunID is empty if there
// was no run. If the store is too full even for a tombstone, Forget deletes the record.
//
// Forget does not retry after an error, because it could then erase a run that began in the meantime.
func Forget(ctx context.Context, store driver.ResultStore, name string) (Record, error) {
	for {
		value, err := load(ctx, store, name)
		if err != nil {
			return Record{}, err
		}
		r, err := Parse(value)
		if err != nil {
			r.RunID = "corrupt"
		} else if r.RunID == "" {
			return Record{}, nil
		}
		tombstone := Record{Forgotten: true}
		erased, err := swap(ctx, store, name, value, tombstone.Encode(), tombstone.TTL())
		if errors.Is(err, ErrFull) {
			erased, err = remove(ctx, store, name, value)
		}
		if erased || err != nil {
			return r, err
		}
	}
}
