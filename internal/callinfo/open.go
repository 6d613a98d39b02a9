package callinfo

import (
	"context"
	"errors"
	"fmt"
	"net"
)

// OpenOptions say how to open a store. The zero value prepares it for any use.
type OpenOptions struct {
	// InspectOnly means that the caller will neither acquire a lock nor start a run, as with holdfast ls. A mistyped URL
	// must then give an error, instead of an empty listing and new tables in somebody else's database. So the store:
	//
	//   - creates nothing, and returns [Unused] if its schema, root or directory is missing
	//   - does not upgrade its schema, and skips the checks that write
	//   - opens as with AllowUnsafe
	//   - may read a result without waiting for its replicas to confirm it, if the read's context has this option too
	InspectOnly bool

	// DryRun adds to InspectOnly that the caller is testing a result store, as holdfast doctor does. If the table is
	// missing, the result is ErrUnused if the user could create it, and otherwise driver.ErrDenied. Without DryRun, it is
	// an empty store.
	DryRun bool

	// Diagnose asks for warnings that may be false alarms too, because a person reads them, as with holdfast doctor.
	Diagnose bool

	// AllowUnsafe opens the store even if driver.Info.Refusal applies. The caller must then grant no locks for work.
	AllowUnsafe bool

	// SmallestPool asks for as few connections as possible, unless the URL sets a number. It is for a helper process,
	// because one database may have to serve dozens of those.
	SmallestPool bool

	// OutliveProcess asks for holds that last for their TTL even if this process dies, because it takes them for another
	// process. A store that cannot do that still reports driver.Info.ConnectionBound.
	OutliveProcess bool

	// AccessToken is the secret for a daemon whose URL has none. Other stores ignore it.
	AccessToken string

	// Dial, if not nil, replaces the dialer of package daemonlock. Tests use it for an in-memory network, which simulated
	// time requires.
	Dial func(ctx context.Context, network, addr string) (net.Conn, error)
}

type openKey struct{}

// WithOpenOptions returns a context that has o in place of any earlier options.
func WithOpenOptions(ctx context.Context, o OpenOptions) context.Context {
	return context.WithValue(ctx, openKey{}, o)
}

// OpenOptionsOf returns what was passed to [WithOpenOptions], or the zero value.
func OpenOptionsOf(ctx context.Context) OpenOptions {
	o, _ := ctx.Value(openKey{}).(OpenOptions)
	return o
}

// InspectOnly reports whether ctx has [OpenOptions.InspectOnly].
func InspectOnly(ctx context.Context) bool { return OpenOptionsOf(ctx).InspectOnly }

// ErrUnused is the permanent error that [Unused] wraps.
var ErrUnused = errors.New("Holdfast has not been used") //nolint:staticcheck // a proper noun

// Unused returns the error for a place, such as "database shop", in which nothing has been created yet.
func Unused(place string) error { return fmt.Errorf("%w in %s; check the URL", ErrUnused, place) }

// ErrOnlyResults is the permanent error that [OnlyResults] wraps.
var ErrOnlyResults = errors.New("has results of once.Tx, but not the lock tables that this needs")

// OnlyResults is like [Unused] for a place that has only the table of results.
func OnlyResults(place string) error {
	return fmt.Errorf("%s %w; to create them, run holdfast doctor", place, ErrOnlyResults)
}
