package resp

import (
	"cmp"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/wire"
	"github.com/holdfast-go/holdfast/server/internal/leases"
)

// maxRows limits the reply to LOCKS, which is built in memory.
const maxRows = 10_000

// lock acquires a lease if a TTL is given, and a connection-scoped lock otherwise.
func (c *conn) lock(args []string) any {
	o, err := parseOptions(args[1:], "TTL", "REQUEST", "WAIT", "SHARED", "LIMIT", "LABEL")
	if err != nil {
		return err
	}
	o.Name = args[0]
	o.Label = cmp.Or(o.Label, c.clientName, strings.TrimRight(c.caller.Name+"@"+c.RemoteAddr().String(), "@"))
	if o.Wait > 0 {
		defer c.watchDisconnect()()
	}
	acquire := c.acquireLease
	if o.TTL == 0 {
		acquire = c.acquireConnLock
	}
	reply, err := acquire(&o.Request)
	switch {
	case errors.Is(err, driver.ErrHeld):
		return nil
	case errors.Is(err, wire.ErrQuota):
		// Refused waiters must not keep the connections that renewals need.
		c.closing = len(c.locks) == 0 && c.svc.Quota.Crowded(c.caller)
		return err
	case err != nil:
		return err
	}
	return reply
}

func (c *conn) acquireLease(r *leases.Request) (any, error) {
	start := driver.Now()
	lease, err := c.leases.Acquire(c.ctx, c.caller, r)
	if err != nil {
		return nil, err
	}
	return leaseReply(lease, start), nil
}

func leaseReply(lease *leases.Lease, start driver.Instant) []any {
	r := lease.Response(start)
	return []any{r.ID, strconv.FormatUint(r.Token, 10), int(r.TTL), int(r.Waited)}
}

func (c *conn) renew(args []string) any {
	start := driver.Now()
	o, err := parseOptions(args[1:], "TTL")
	if err != nil {
		return err
	}
	defer c.watchSlowRenewal()()
	lease, err := c.leases.Renew(c.ctx, c.caller, args[0], o.TTL)
	if err != nil {
		return err
	}
	return leaseReply(lease, start)
}

func (c *conn) release(args []string) any {
	o, err := parseOptions(args[1:], "REQUEST", "SHARED", "LIMIT", "DELAY")
	if err != nil {
		return err
	}
	if o.RequestID == "" {
		err = c.leases.Release(c.ctx, c.caller, args[0], o.delay)
	} else {
		o.Name = args[0]
		err = c.leases.ReleaseRequest(c.ctx, c.caller, &o.Request, o.delay)
	}
	if err != nil {
		return err
	}
	return replyOK
}

// list returns the lock name, label, token and age in seconds of each holder.
func (c *conn) list(args []string) any {
	defer c.watchDisconnect()()
	free, err := c.svc.Quota.List(c.ctx, c.caller)
	if err != nil {
		return err
	}
	defer free()
	rows := []any{}
	for info, err := range c.svc.List(c.ctx, c.caller, cmp.Or(args...)) {
		if err != nil {
			return err
		}
		for _, h := range info.Holders {
			rows = append(rows, []any{info.Name, h.Label, strconv.FormatUint(h.Token, 10), int(h.Age.Seconds())})
		}
		if len(rows) > maxRows {
			return replyError(fmt.Sprintf("TOOMANY more than %d holders match; use a longer prefix", maxRows))
		}
	}
	return rows
}
