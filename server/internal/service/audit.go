package service

import (
	"context"
	"encoding/json"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/audit"
	"github.com/holdfast-go/holdfast/server/internal/auth"
)

const auditScanTimeout = 30 * time.Second

// Break forcibly removes a holder or waiter, identified by its owner as reported by Inspect, and records that in the
// log and the audit log. It returns the same errors as [holdfast.Client.Break].
func (s *Service) Break(ctx context.Context, caller *auth.Caller, name, owner, reason string) error {
	info, err := s.inspect(ctx, caller, auth.Break, name)
	if err != nil {
		return err
	}
	// A caller that disconnects must not leave the outcome unknown.
	ctx, cancel := driver.WithRequestTimeout(context.WithoutCancel(ctx))
	defer cancel()
	request := audit.Break{Lock: &info, Owner: owner, Caller: caller.Name, Reason: reason}
	record, err := request.Do(ctx, s.Store, s.Log)
	if record != nil {
		s.writeAudit(ctx, caller, record)
	}
	if err != nil {
		return err
	}
	if s.OnBreak != nil {
		s.OnBreak(record)
	}
	s.Emit(holdfast.Event{Type: holdfast.EventBroken, Name: name, Label: caller.Name, Token: record.Token})
	return nil
}

// writeAudit saves a record in the result store or, failing that, in memory until the store accepts it. It
// drops the record if the caller has added too many, so every action must also be logged.
func (s *Service) writeAudit(ctx context.Context, caller *auth.Caller, record *audit.Record) {
	encoded, _ := json.Marshal(record)
	if !s.Quota.AdmitAuditRecord(caller, record.Action, len(encoded)) {
		return
	}
	defer s.audit.invalidate()
	ctx = context.WithoutCancel(ctx)
	results, err := s.Results(ctx)
	if err == nil {
		err = audit.Write(ctx, results, record)
	}
	if err == nil {
		return
	}
	if !errors.Is(err, driver.ErrUnsupported) {
		s.Log.Error("cannot save the audit record in the store", "name", record.Name, "error", err)
	}
	_ = audit.Write(ctx, s.localAudit, record) // a memory store never fails
	if results != nil {
		s.saveAuditLater(results)
	}
}

// AuditLog returns the records for the names that the caller may view, newest first. With a result store, it
// includes those made through other daemons, up to a second late. On error it returns the records it could read.
func (s *Service) AuditLog(caller *auth.Caller) ([]audit.Record, error) {
	records, err := s.audit.Get(s.readAudit)
	visible := []audit.Record{}
	for _, record := range records {
		if caller.Authorize(auth.View, record.Name) == nil {
			visible = append(visible, record)
		}
	}
	return visible, err
}

func (s *Service) readAudit() ([]audit.Record, error) {
	ctx, cancel := context.WithTimeout(s.running, auditScanTimeout)
	defer cancel()
	byKey := map[string]audit.Record{} // a write that timed out may be in both stores
	_ = audit.Read(ctx, s.localAudit, byKey)
	results, err := s.Results(ctx)
	if err == nil {
		err = audit.Read(ctx, results, byKey)
	} else if errors.Is(err, driver.ErrUnsupported) {
		err = nil
	}
	return slices.SortedFunc(maps.Values(byKey), func(a, b audit.Record) int { return b.Time.Compare(a.Time) }), err
}
