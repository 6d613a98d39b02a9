package daemonlock

import (
	"context"
	"fmt"
	"iter"
	"net/url"

	"github.com/holdfast-go/holdfast/internal/audit"
	"github.com/holdfast-go/holdfast/internal/delegate"
	"github.com/holdfast-go/holdfast/internal/wire"
	"github.com/holdfast-go/holdfast/jobs"
)

type link = delegate.Link

// records has the operations on job records and on the audit log, which the daemon keeps for its callers. Packages jobs
// and audit find them with [delegate.Of].
type records struct{ client *client }

var _ audit.Daemon = records{}

// ReportDeadlock implements [audit.Daemon], so that the daemon's log, metrics and console include the deadlock.
func (r records) ReportDeadlock(ctx context.Context, d *audit.Deadlock) error {
	request := wire.DeadlockReport{Label: d.Label, Waited: wire.WholeMillis(d.Waited), Cycle: d.Cycle}
	return r.client.do(ctx, &call{path: "/v1/report-deadlock", request: request})
}

// AuditLog implements [audit.Daemon].
func (r records) AuditLog(ctx context.Context, prefix string) iter.Seq2[audit.Record, error] {
	type auditPage struct {
		Records []audit.Record
		Next    string
	}
	unpack := func(page *auditPage) ([]audit.Record, string) { return page.Records, page.Next }
	return list(ctx, r.client, "/v1/audit", prefix, unpack)
}

// SaveJobRun lets [jobs.Registry.Save] leave the work to the daemon.
func (r records) SaveJobRun(ctx context.Context, name string, run *jobs.Run) error {
	request := map[string]any{"name": name, "run": run}
	return r.client.do(ctx, &call{path: "/v1/jobs/record", request: request, extraTime: recordTime(0)})
}

// Job lets [jobs.Registry.Get] leave the work to the daemon.
func (r records) Job(ctx context.Context, name string) (jobs.Job, error) {
	var response struct{ Job *jobs.Job }
	c := &call{path: "/v1/job?name=" + url.QueryEscape(name), response: &response, extraTime: transferTime}
	if err := r.client.do(ctx, c); err != nil {
		return jobs.Job{}, err
	}
	if response.Job == nil {
		return jobs.Job{}, fmt.Errorf("%w %q", jobs.ErrNotFound, name)
	}
	return *response.Job, nil
}

// Jobs lets [jobs.Registry.List] leave the work to the daemon.
func (r records) Jobs(ctx context.Context, prefix string) iter.Seq2[jobs.Job, error] {
	type jobList struct {
		Jobs []jobs.Job
		Next string
	}
	unpack := func(page *jobList) ([]jobs.Job, string) { return page.Jobs, page.Next }
	return list(ctx, r.client, "/v1/jobs", prefix, unpack)
}

// RetireJob lets [jobs.Registry.Retire] leave the work to the daemon.
func (r records) RetireJob(ctx context.Context, name string) error {
	var response struct{ Found bool }
	c := &call{
		path: "/v1/jobs/retire", request: map[string]string{"name": name}, response: &response, extraTime: transferTime,
	}
	if err := r.client.do(ctx, c); err != nil {
		return err
	}
	// If the request was repeated, the first attempt may have deleted the record.
	if !response.Found && !c.maybeTwice {
		return fmt.Errorf("%w %q", jobs.ErrNotFound, name)
	}
	return nil
}
