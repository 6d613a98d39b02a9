package hazelcastlock

import (
	"github.com/holdfast-go/holdfast/driver"
)

// A contender is a request of this client, from its first Acquire until its Release. Hazelcast identifies a lock's
// owner by session and thread ID. Each contender has its own thread ID, so its requests cannot affect any other.
type contender struct {
	session  *session
	name     string
	threadID int64

	// The remaining fields are guarded by store.mu.
	invocation uuid   // identifies the current lock request, so that the cluster deduplicates retries
	queued     bool   // the lock was found taken, and the current request waits for it
	token      uint64 // nonzero once Acquire has succeeded
	unresolved int    // lock requests that are in flight or whose outcome is unknown
	retired    bool
	retiredAt  driver.Instant
}

// waiting reports whether the contender may be in the lock's queue. The caller must hold store.mu.
func (c *contender) waiting() bool { return c.queued && c.token == 0 }

func (c *contender) request(op uint32, invocation uuid, extra ...byte) message {
	fields := appendLong(appendLong(make([]byte, 0, 64), c.session.id), c.threadID)
	fields = append(append(fields, invocation[:]...), extra...)
	return newRequest(op, fields, append(c.session.group, text(c.name))...)
}

// lockRequest builds the current lock request. The response is the fencing token, or 0 if the lock is taken.
func (c *contender) lockRequest() message {
	var waitMillis int64
	if c.queued {
		waitMillis = -1 // no limit
	}
	return c.request(opTryLock, c.invocation, appendLong(nil, waitMillis)...)
}

// unlockRequest builds a request that cancels the contender's wait or decrements its lock count. The response reports
// whether the contender still holds the lock.
func (c *contender) unlockRequest() message { return c.request(opUnlock, newUUID()) }

// retire prevents further grants and renewals for the contender of r. The caller must hold store.mu.
func (c *contender) retire(r *driver.Request) {
	c.retired = true
	c.retiredAt = driver.Now()
	delete(c.session.contenders, r.ID())
}
