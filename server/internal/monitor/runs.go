package monitor

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/holdfast-go/holdfast/once"
)

// RunState describes the progress of an idempotent run. Its value is suitable for display.
type RunState string

// The run states.
const (
	RunActive      RunState = "running"
	RunUnknown     RunState = "running or interrupted" // no listing shows whether its lock is held
	RunInterrupted RunState = "interrupted"            // and will not run again until its key is forgotten
	RunRetryable   RunState = "interrupted, retryable"
	RunDone        RunState = "done"
	RunNoResult    RunState = "done, no result" // the result was too large or could not be encoded
	RunCorrupt     RunState = "corrupt"         // the record cannot be read
)

// runGracePeriod is how long a new run counts as active even though its lock is not listed. It allows for clock skew.
const runGracePeriod = 10 * time.Second

// Run is the latest run of an idempotency key.
type Run struct {
	once.Run
	State RunState
}

// Runs returns the runs in the result store, newest first. It scans the store unless a recent result is cached, and
// blocks for at most a second. With an error, it returns the runs that it read last. The error matches
// [driver.ErrUnsupported] if there is no result store.
func (m *Monitor) Runs() ([]*Run, error) {
	return m.runs.GetWithin(m.svc, time.Second, "the idempotency keys", m.listRuns)
}

func (m *Monitor) listRuns() ([]*Run, error) {
	ctx, cancel := context.WithTimeout(m.svc.Running(), time.Minute)
	defer cancel()
	results, err := m.svc.Results(ctx)
	if err != nil {
		return nil, err
	}
	var runs []*Run
	for run, err := range once.Runs(ctx, results) {
		if err != nil {
			return nil, err
		}
		runs = append(runs, &Run{run, m.runState(&run)})
		if len(runs) == maxListed {
			break
		}
	}
	slices.SortFunc(runs, func(a, b *Run) int {
		return cmp.Or(b.UpdatedAt.Compare(a.UpdatedAt), cmp.Compare(a.Lock, b.Lock))
	})
	return runs, nil
}

func (m *Monitor) runState(run *once.Run) RunState {
	m.mu.Lock()
	defer m.mu.Unlock()
	l := m.locks[run.Lock]
	switch {
	case run.Corrupt:
		return RunCorrupt
	case run.TooLarge || run.Unencodable:
		return RunNoResult
	case run.Done:
		return RunDone
	case m.status.ListedAt.IsZero():
		return RunUnknown
	case l != nil && len(l.Holders) > 0, m.status.ListedAt.Sub(run.UpdatedAt) < runGracePeriod:
		return RunActive
	case run.AtMostOnce:
		return RunInterrupted
	}
	return RunRetryable
}
