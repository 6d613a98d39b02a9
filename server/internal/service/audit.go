package service

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/wire"
	"github.com/holdfast-go/holdfast/once"
	"github.com/holdfast-go/holdfast/server/internal/auth"
)

// AuditRetention is how long audit records are kept.
const AuditRetention = 90 * 24 * time.Hour

const (
	auditPrefix      = auth.ReservedPrefix + "audit/"
	auditScanTimeout = 30 * time.Second
)

// AuditRecord describes a forced release or a deletion of idempotency results.
type AuditRecord struct {
	Time        time.Time `json:"time"`
	Action      string    `json:"action,omitempty" enum:"forget,purge,retire" doc:"Absent for a forced release"`
	Deleted     int       `json:"deleted,omitempty" doc:"With purge, the number of records deleted"`
	Caller      string    `json:"caller" doc:"Name of the access token that acted"`
	Reason      string    `json:"reason"`
	Name        string    `json:"name" doc:"Lock name or, with purge, the prefix"`
	Label       string    `json:"label" doc:"Label of the removed holder or waiter"`
	Owner       string    `json:"owner" doc:"Its owner, as reported by /v1/lock"`
	Token       uint64    `json:"token,string,omitempty" doc:"Its fencing token"`
	Unconfirmed bool      `json:"unconfirmed,omitempty" doc:"The store did not respond, so the outcome is unknown"`
}

// Break forcibly removes a holder or waiter, identified by its owner as reported by Inspect, and records that in the
// log and the audit log. It returns the same errors as [holdfast.Client.Break].
func (s *Service) Break(ctx context.Context, caller *auth.Caller, name, owner, reason string) error {
	info, err := s.inspect(ctx, caller, auth.Break, name)
	if err != nil {
		return err
	}
	contenders := slices.Concat(info.Holders, info.Waiters)
	i := slices.IndexFunc(contenders, func(c holdfast.Contender) bool { return wire.SameOwner(owner, c.Owner) })
	if i < 0 {
		return fmt.Errorf("%w: no holder or waiter of %q has owner %q", driver.ErrLost, name, owner)
	}
	target := contenders[i]
	record := &AuditRecord{
		Time: time.Now().UTC(), Caller: caller.Name, Reason: reason,
		Name: name, Label: target.Label, Owner: s.redactOwner(caller, target.Owner), Token: target.Token,
	}

	// A caller must not be able to avoid the audit record by disconnecting.
	ctx = context.WithoutCancel(ctx)
	breakCtx, cancel := driver.WithRequestTimeout(ctx)
	defer cancel()
	err = s.Locks.Break(breakCtx, name, target.Owner, reason)
	s.Log.Warn("forced release", "name", name, "holder", record.Label, "owner", record.Owner, "token", record.Token,
		"caller", caller.Name, "reason", reason, "error", err)
	if err == nil {
		if s.OnBreak != nil {
			s.OnBreak(record)
		}
		s.Emit(holdfast.Event{Type: EventBroken, Name: name, Label: caller.Name, Token: record.Token})
	}
	record.Unconfirmed = errors.Is(err, driver.ErrUnavailable)
	if err == nil || record.Unconfirmed {
		s.writeAudit(ctx, record)
	}
	return err
}

// writeAudit saves a record in the result store or, failing that, in memory until the store accepts it.
func (s *Service) writeAudit(ctx context.Context, record *AuditRecord) {
	defer s.audit.invalidate()
	key := auditPrefix + rand.Text()
	value, _ := json.Marshal(record)
	results, err := s.Results(ctx)
	if err == nil {
		ctx, cancel := driver.WithRequestTimeout(ctx)
		defer cancel()
		for {
			_, err = results.CompareAndSwap(ctx, key, "", string(value), AuditRetention)
			retry := errors.Is(err, driver.ErrUnavailable) && !errors.Is(err, once.ErrFull)
			if !retry || !driver.SleepJitter(ctx, 200*time.Millisecond) {
				break
			}
		}
	}
	if err == nil {
		return
	}
	if !errors.Is(err, driver.ErrUnsupported) {
		s.Log.Error("cannot save the audit record in the store", "name", record.Name, "error", err)
	}
	_, _ = s.localAudit.CompareAndSwap(ctx, key, "", string(value), AuditRetention)
	if results != nil {
		s.saveAuditLater(results)
	}
}

// AuditLog returns the records for the names that the caller may view, newest first. With a result store, it
// includes those made through other daemons, up to a second late. On error it returns the records it could read.
func (s *Service) AuditLog(caller *auth.Caller) ([]AuditRecord, error) {
	records, err := s.audit.Get(s.readAudit)
	visible := []AuditRecord{}
	for _, record := range records {
		if caller.Authorize(auth.View, record.Name) == nil {
			visible = append(visible, record)
		}
	}
	return visible, err
}

func (s *Service) readAudit() ([]AuditRecord, error) {
	ctx, cancel := context.WithTimeout(s.running, auditScanTimeout)
	defer cancel()
	byKey := map[string]AuditRecord{} // a write that timed out may be in both stores
	_ = scanAudit(ctx, s.localAudit, byKey)
	results, err := s.Results(ctx)
	if err == nil {
		err = scanAudit(ctx, results, byKey)
	} else if errors.Is(err, driver.ErrUnsupported) {
		err = nil
	}
	return slices.SortedFunc(maps.Values(byKey), func(a, b AuditRecord) int { return b.Time.Compare(a.Time) }), err
}

func scanAudit(ctx context.Context, results once.ResultStore, byKey map[string]AuditRecord) error {
	for entry, err := range results.Scan(ctx, auditPrefix) {
		value := entry.Head
		if err == nil && len(value) >= once.HeadSize {
			value, err = results.Load(ctx, entry.Key)
		}
		if err != nil {
			return err
		}
		var record AuditRecord
		if json.Unmarshal([]byte(value), &record) == nil {
			byKey[entry.Key] = record
		}
	}
	return nil
}
