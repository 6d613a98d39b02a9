package httpapi

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"
	"unicode/utf8"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/callinfo"
	"github.com/holdfast-go/holdfast/internal/wire"
	"github.com/holdfast-go/holdfast/server/internal/auth"
	"github.com/holdfast-go/holdfast/server/internal/leases"
	"github.com/holdfast-go/holdfast/server/internal/quota"
)

// These repeat the tags of [wire.AcquireOptions], which nothing checks in a large body.
const (
	maxWait      = time.Hour
	maxWithinLen = 256
)

func (h *handler) registerSets() {
	acquire := h.post("/v1/acquire-many", auth.Use, "Acquire several locks, or none")
	register(h, withLargeBody(acquire, wire.MaxSetBody, driver.RequestTimeout), h.acquireMany)
	release := h.post("/v1/release-many", auth.Use, "Release several locks, or give up a set")
	register(h, withLargeBody(release, wire.MaxSetBody, neverRefuse), h.releaseMany)
}

func (h *handler) acquireMany(
	ctx context.Context, caller *auth.Caller, in *message[wire.AcquireManyRequest],
) (*message[wire.AcquireManyResponse], error) {
	start := driver.Now()
	body := &in.Body
	if err := checkAcquireOptions(&body.AcquireOptions); err != nil {
		return nil, err
	}
	r := &leases.SetRequest{Names: body.Names, Each: *newLeaseRequest("", &body.AcquireOptions), TryFirst: body.TryFirst}
	r.Each.Limit = body.Limit
	granted, err := h.leases.AcquireMany(callinfo.WithGroup(ctx, body.Within), caller, r)
	if failure, ok := errors.AsType[*leases.SetError](err); ok {
		p := *wire.ProblemOf(err)
		p.Name, p.Acquired, p.Waited = failure.Name, failure.Index, wire.WholeMillis(failure.Waited)
		return nil, &p
	}
	if err != nil {
		return nil, err
	}
	quota.Deliver(ctx)
	var response wire.AcquireManyResponse
	for _, lease := range granted {
		lease.SetUnanswered(body.Unanswered)
		response.Locks = append(response.Locks, h.leases.Response(lease, start))
	}
	return &message[wire.AcquireManyResponse]{response}, nil
}

// checkAcquireOptions applies the rules of the schema that package leases does not check.
func checkAcquireOptions(o *wire.AcquireOptions) error {
	switch {
	case o.Wait < 0 || o.Wait.Duration() > maxWait:
		return fmt.Errorf("%w wait_ms %.0f: must be from 0 to %d", driver.ErrInvalid, o.Wait, maxWait.Milliseconds())
	case utf8.RuneCountInString(o.Within) > maxWithinLen:
		return fmt.Errorf("%w within: must be at most %d characters", driver.ErrInvalid, maxWithinLen)
	case len(o.Holding) > wire.MaxHolding:
		return fmt.Errorf("%w holding: found %d IDs, the limit is %d", driver.ErrInvalid, len(o.Holding), wire.MaxHolding)
	}
	return nil
}

func (h *handler) releaseMany(
	ctx context.Context, caller *auth.Caller, in *message[wire.ReleaseManyRequest],
) (*message[wire.ReleaseManyResponse], error) {
	var results []error
	var err error
	switch body := &in.Body; {
	case len(body.Names) == 0 && body.RequestID == "" && !body.Unanswered:
		results, err = h.leases.ReleaseMany(ctx, caller, body.IDs)
	case len(body.IDs) == 0 && body.RequestID != "":
		each := leases.Request{Limit: body.Limit, RequestID: body.RequestID, Unanswered: body.Unanswered}
		results, err = h.leases.AbandonSet(ctx, caller, &leases.SetRequest{Names: body.Names, Each: each})
	default:
		err = fmt.Errorf("%w request: pass either ids, or names, request_id and optionally unanswered", driver.ErrInvalid)
	}
	if err != nil {
		return nil, err
	}
	var response wire.ReleaseManyResponse
	for _, err := range results {
		result := wire.Release{Status: http.StatusNoContent}
		if err != nil {
			p := wire.ProblemOf(err)
			result = wire.Release{Status: p.Status, Detail: p.Detail, Code: p.Code}
		}
		response.Locks = append(response.Locks, result)
	}
	return &message[wire.ReleaseManyResponse]{response}, nil
}
