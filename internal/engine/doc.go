// Package engine is the lock client: it acquires, queues, renews and releases locks in any [driver.Store].
//
// Package holdfast is its public API, and documents its behavior. Holdfast's other packages need more than that API,
// and get it with a conversion: (*engine.Client)(locks).
//
// The files follow the steps of one acquire:
//
//  1. options.go has the settings of the client and of the call.
//  2. acquire.go checks the call, and leads it through the steps below.
//  3. queue.go makes it wait behind the client's other calls for the same lock.
//  4. deadlock.go looks for a cycle while it waits under other leases.
//  5. storeacquire.go asks the store, and cleans up after a failure.
//  6. retry.go and scheduled.go decide how long to retry, and reason.go which error to report.
//  7. claim.go extends a grant that has less time left than the caller asked for.
//  8. hold.go keeps the grant, holdtime.go applies its minimum and maximum hold time, and lease.go gives the caller
//     a lease on it.
//  9. renew.go renews the hold until it is released or lost.
//  10. release.go ends the lease, and frees the lock or hands it to the next goroutine.
//
// Other calls build on those steps: multi.go takes a set of locks, election.go elects a leader, detach.go passes a lock
// to another client, and remote.go holds a lock for another process. list.go inspects and breaks locks.
//
// client.go opens and closes the client. health.go tracks whether the store is usable. events.go, healthlog.go and
// errors.go report to the application.
package engine
