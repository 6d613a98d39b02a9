package pglock

import (
	"context"
	"strings"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/store/internal/contention"
)

// In a crowd, the calls for locks without a second contender share a short statement; see package contention.

// batchAcquireSQL has the same condition as acquireSQL.
const batchAcquireSQL = "SELECT holdfast_take($1, $2, $3, $4, $5, $6) " +
	"WHERE 'holdfast_locks_pkey'::regclass IS NOT NULL"

// batchReleaseSQL does not wait for the disk, for the reason that holdfast_plan_commit gives.
const batchReleaseSQL = "SELECT holdfast_give_back($1, $2, $3) " +
	"WHERE set_config('synchronous_commit', 'off', true) <> ''"

// acquire first tries to take the lock in a batch, if that is likely to pay.
func (s *store) acquire(ctx context.Context, r *driver.Request) (*driver.Hold, error) {
	if !s.acquireBatcher.Shares(ctx) || !s.contention.Free(r.Name) {
		return s.acquireInFull(ctx, r)
	}
	h := &driver.Hold{Request: *r}
	if err := s.acquireBatcher.Do(ctx, h); err != nil {
		return nil, err
	}
	if h.Token != 0 {
		return h, nil
	}
	s.contention.Note(r.Name)
	h, err := s.acquireInFull(ctx, r)
	return h, contention.AfterMiss(ctx, err)
}

// sendAcquires sets the token and the start of each hold whose lock it has taken.
func (s *store) sendAcquires(ctx context.Context, holds []*driver.Hold) error {
	n := len(holds)
	names, owners, labels := make([]string, n), make([]string, n), make([]string, n)
	limits, ttls := make([]int64, n), make([]int64, n)
	for i, h := range holds {
		names[i], owners[i], labels[i], ttls[i] = h.Name, h.Owner, h.Label, millis(h.TTL)
		if !h.Shared() {
			limits[i] = int64(h.Limit)
		}
	}
	var tokens []int64
	st := newStatement(into(&tokens), batchAcquireSQL, names, owners, labels, limits, ttls, s.graceArg())
	st.name = "take"
	if err := s.runBatch(ctx, st, n); err != nil {
		return err
	}
	for i, token := range tokens {
		holds[i].Token, holds[i].ValidFrom = uint64(token), st.sent
	}
	return nil
}

// A batchRelease is an attempt to release a hold that is its lock's only entry.
type batchRelease struct {
	hold     *driver.Hold
	released bool
	repeated bool // the statement ran twice, and the first may have succeeded
}

func (s *store) sendReleases(ctx context.Context, attempts []*batchRelease) error {
	n := len(attempts)
	names, owners, tokens := make([]string, n), make([]string, n), make([]int64, n)
	for i, a := range attempts {
		names[i], owners[i], tokens[i] = a.hold.Name, a.hold.Owner, int64(a.hold.Token)
	}
	released := make([]bool, n)
	st := newStatement(into(&released), batchReleaseSQL, names, owners, tokens)
	st.name = "give_back"
	if err := s.runBatch(ctx, st, n); err != nil {
		return err
	}
	for i, a := range attempts {
		a.released, a.repeated = released[i], st.attempts > 1
	}
	return nil
}

// probeSQL commits a write, so that it is answered only by a server that could also answer a grant.
const probeSQL = "SELECT holdfast_flush() " +
	"WHERE set_config('holdfast.flush', current_setting('synchronous_commit'), true) <> ''"

// runBatch runs a short statement that the gate has admitted for the given number of calls. The server may reject a
// value, such as a name that its encoding lacks, or deny only the short function. The statement then has no results, so
// that each call finds out with its full statement.
func (s *store) runBatch(ctx context.Context, st *statement, calls int) error {
	if calls > 1 {
		// If only this statement's server process is stuck, the gate must see another request succeed.
		probe := func() { _ = s.query(ctx, newStatement(into(nil), probeSQL)) }
		defer time.AfterFunc(driver.RequestTimeout/3, probe).Stop()
	}
	err := s.run(ctx, s.otherShare, driver.RequestTimeout, st)
	if code := sqlState(err); strings.HasPrefix(code, dataExceptionClass) || code == insufficientPrivilege {
		return nil
	}
	return err
}
