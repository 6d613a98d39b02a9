// Package holdfast provides distributed locks, semaphores and leader election on top of Redis, etcd, SQL databases
// and other stores.
//
//	locks, err := redislock.Open(ctx, "redis://127.0.0.1:6379", nil)
//	if err != nil {
//		return err
//	}
//	defer locks.Close()
//
//	err = locks.Do(ctx, "invoices/2026-12", func(ctx context.Context) error {
//		return sendInvoices(ctx)
//	})
//
// [Client.Do] acquires a lock, renews it while the function runs, cancels the function's context if the lock is
// lost, and releases it afterward. [Client.Acquire] and [Client.TryAcquire] return a [Lease] for callers that need
// to release the lock themselves.
//
// # Leases
//
// The store keeps a lock for its time to live (TTL), and the client renews it after at most a third of that time.
// A lease is valid until a deadline on the holder's own clock, which falls before the store can grant the lock again.
// If no renewal succeeds by then, because the store is unreachable or the process was frozen, the lease is lost and
// its context is canceled.
//
// # Fencing
//
// No lock can stop a write that is already in flight. Where a late write would do harm, send [Lease.Token] with it
// and have the resource reject any token lower than the highest it has seen. Package fence implements that check.
//
// # Strings
//
// Some web frameworks, such as Fiber, reuse the memory of a request's strings once its handler has returned. It is safe
// to pass such a string as a name, label, key or handle: Holdfast's packages copy those that they keep after the call.
package holdfast
