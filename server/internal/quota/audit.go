package quota

import (
	"fmt"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/server/internal/auth"
)

// An account may add this much to the audit log per day and action. Over the 90 days for which they are kept, the
// records of each action then take about a quarter of what its results may.
const (
	auditBytesPerResultMiB = 3 << 10
	maxAuditBytes          = 256 << 10 // the whole log is read into memory
)

// AdmitAuditRecord charges the caller for an audit record of the given size in bytes, and reports whether it may be
// stored. Each action has its own allowance, so that routine deletions cannot hide a forced release. An administrator
// without a prefix has no limit.
func (m *Meter) AdmitAuditRecord(caller *auth.Caller, action string, size int) bool {
	if caller.Prefix == "" && caller.AuthorizeRole(auth.Break) == nil {
		return true
	}
	limit, ok := m.takeAuditBytes(caller.Name, action, int64(size))
	if !ok {
		m.rejections.add(caller.Name, auditBytes, fmt.Errorf("%s has added %d KiB of such audit records today, "+
			"so further actions appear only in this log", caller.Name, limit>>10))
	}
	return ok
}

func (m *Meter) takeAuditBytes(name, action string, size int64) (limit int64, ok bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	a := m.account(name)
	now := driver.Now()
	if a.audited == nil || now >= a.auditDayEnds {
		a.audited = map[string]int64{}
		a.auditDayEnds = now.Add(24 * time.Hour)
	}
	limit = min(a.limits.ResultMiB*auditBytesPerResultMiB, maxAuditBytes)
	if a.audited[action] >= limit {
		return limit, false
	}
	a.audited[action] += size
	return limit, true
}
