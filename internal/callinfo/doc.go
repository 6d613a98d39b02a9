// Package callinfo has everything that a driver can be told besides the arguments of [driver.Store]. These values
// travel in the context, because the layers in between, such as a fallback or a quorum, only have to pass them on. A
// driver that ignores them all still keeps its locks exclusive. Whatever changes the meaning of an operation belongs in
// [driver.Request] instead.
//
// # Who is calling
//
// When requests have to queue, package gate uses these to decide whose turn it is. A driver only has to pass its
// context to the gate.
//
//   - The tenant ([WithTenant]) is the application on whose behalf the daemon calls. One busy tenant cannot starve the
//     others.
//   - The group ([WithGroup]) identifies the lease under which the call is made. Work that already holds a lock does
//     not wait behind a crowd of new calls, and neither does a scheduled job ([AsJob]).
//
// # What became of the call
//
// The caller supplies these, and reads them back.
//
//   - The [Receipt] shows whether any request of a failed call was sent. If none was, there is nothing to clean up. The
//     gate fills it in.
//   - The [DelayReason] says what a slow renewal is waiting for, such as a connection from the application's pool. The
//     driver sets it with [ExplainDelay], and it appears in the error if the lock is lost.
//
// # How to open a store
//
// [OpenOptions] apply to the functions that open a lock store or a result store. They ask it to create nothing, to
// check permissions, to keep its pool small, or to use another dialer.
package callinfo
