package httpapi

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/wire"
	"github.com/holdfast-go/holdfast/server/internal/auth"
	"github.com/holdfast-go/holdfast/server/internal/service"
)

func (h *handler) registerInspection() {
	register(h, h.get("/v1/locks", auth.View, "List the held locks"), h.list)
	register(h, h.get("/v1/lock", auth.View, "Inspect a lock, or wait for its holder to change"), h.inspect)
	register(h, h.get("/v1/store", auth.View, "Describe the store's guarantees and capabilities"), h.storeInfo)
	register(h, h.get("/v1/audit", auth.View, "List forced releases"), h.auditLog)
	register(h, h.get("/healthz", public, "Check that the daemon can grant locks"), h.readiness)
	register(h, h.get("/livez", public, "Check that the daemon is running"), h.liveness)
}

type listQuery struct {
	Prefix string `query:"prefix" doc:"Include only names that begin with this prefix"`
	Limit  int    `query:"limit" minimum:"1" maximum:"1000000" default:"1000" doc:"Maximum number of entries"`
}

func (h *handler) list(ctx context.Context, caller *auth.Caller, in *listQuery) (*message[wire.LockList], error) {
	ctx, cancel := h.svc.WaitContext(ctx, caller)
	defer cancel()
	list := wire.LockList{Locks: []wire.Lock{}}
	for info, err := range h.svc.List(ctx, caller, in.Prefix) {
		if err != nil {
			return nil, err
		}
		if list.More = len(list.Locks) == in.Limit; list.More {
			break
		}
		list.Locks = append(list.Locks, wire.NewLock(&info))
	}
	return &message[wire.LockList]{list}, nil
}

type inspectQuery struct {
	Name  string      `query:"name" required:"true" minLength:"1"`
	Token uint64      `query:"token" doc:"Wait while a holder has this fencing token; if 0, while the lock is free"`
	Wait  wire.Millis `query:"wait_ms" minimum:"0" maximum:"3600000" doc:"How long to wait for a change"`
}

func (h *handler) inspect(ctx context.Context, caller *auth.Caller, in *inspectQuery) (*message[wire.Lock], error) {
	var info holdfast.LockInfo
	var err error
	if in.Wait > 0 {
		info, err = h.svc.Watch(ctx, caller, in.Name, in.Token, in.Wait.Duration())
	} else {
		info, err = h.svc.Inspect(ctx, caller, in.Name)
	}
	return &message[wire.Lock]{wire.NewLock(&info)}, err
}

type storeQuery struct {
	Refresh bool `query:"refresh" doc:"Read the ID from the store now; otherwise it may be 5 seconds old"`
}

func (h *handler) storeInfo(ctx context.Context, caller *auth.Caller, in *storeQuery) (*message[wire.StoreInfo], error) {
	if in.Refresh {
		h.svc.StoreID.Refresh(ctx)
	} else {
		h.svc.StoreID.Await(ctx)
	}
	info := h.svc.Info()
	info.Warnings = slices.Concat(info.Warnings, h.svc.Warnings())
	return &message[wire.StoreInfo]{wire.StoreInfo{
		ID: info.ID, Name: info.Name, Class: info.Class, SessionBound: h.svc.SessionBound(), Warnings: info.Warnings,
		TTL:    wire.WholeMillis(h.svc.Locks.TTL()),
		MinTTL: wire.WholeMillis(info.MinTTL), MaxTTL: wire.WholeMillis(info.MaxTTL), Grace: wire.WholeMillis(info.Grace),
		Prefix: caller.Prefix,
		Shared: info.Shared, Semaphores: info.Semaphores, Fair: info.Fair, Fencing: info.Fencing,
		List: info.List, Break: info.Break,
	}}, nil
}

type auditLog struct {
	Records []service.AuditRecord `json:"records" nullable:"false" doc:"Newest first"`
	More    bool                  `json:"more" doc:"Whether the limit truncated the list"`
}

func (h *handler) auditLog(_ context.Context, caller *auth.Caller, in *listQuery) (*message[auditLog], error) {
	records, err := h.svc.AuditLog(caller)
	records = slices.DeleteFunc(records, func(r service.AuditRecord) bool { return !strings.HasPrefix(r.Name, in.Prefix) })
	return &message[auditLog]{auditLog{records[:min(len(records), in.Limit)], len(records) > in.Limit}}, err
}

type health struct {
	Status    string      `json:"status" enum:"ok,paused" doc:"With paused, leases are renewed but no lock is granted"`
	Reason    string      `json:"reason,omitempty" doc:"Why grants are paused"`
	Remaining wire.Millis `json:"remaining_ms,omitempty" doc:"How long the pause should last, if known"`
}

func (h *handler) readiness(context.Context, *auth.Caller, *noContent) (*message[health], error) {
	err := h.svc.CheckHealth()
	if pause, paused := errors.AsType[*driver.PausedError](err); paused {
		// Every daemon on the store is paused. A load balancer that dropped them would cut off the renewals.
		body := health{Status: "paused", Reason: pause.Reason, Remaining: wire.WholeMillis(pause.Remaining)}
		return &message[health]{body}, nil
	}
	if err != nil && !errors.Is(err, service.ErrShuttingDown) {
		// The endpoint is public, and the store's error may contain addresses or user names.
		err = fmt.Errorf("%w: cannot acquire a probe lock; see the daemon's log", driver.ErrUnavailable)
	}
	return &message[health]{health{Status: "ok"}}, err
}

func (h *handler) liveness(context.Context, *auth.Caller, *noContent) (*message[health], error) {
	return &message[health]{health{Status: "ok"}}, nil
}
