package etcdlock

import (
	"errors"
	"fmt"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/netcall"
)

// maxAttempts bounds every loop that repeats a request because the store changed in the meantime.
const maxAttempts = 20

var errContended = fmt.Errorf("%w: the keys or leases in etcd keep changing", driver.ErrRefused)

// classify converts an error from the etcd client to the matching error of package driver. It returns nil and
// permanent errors unchanged.
func classify(err error) error {
	err = rpctypes.Error(err)
	if errors.Is(err, driver.ErrUnavailable) {
		return err
	}
	if errors.Is(err, rpctypes.ErrAuthFailed) || errors.Is(err, rpctypes.ErrUserEmpty) {
		return fmt.Errorf("%w: %w", driver.ErrDenied, err)
	}
	if errors.Is(err, rpctypes.ErrAuthOldRevision) { // an operator is editing users or roles
		return fmt.Errorf("%w: %w", driver.ErrRefused, err)
	}
	switch errorCode(err) { //nolint:exhaustive // all other codes are failures of the connection or the cluster
	case codes.OK, codes.InvalidArgument, codes.NotFound, codes.FailedPrecondition, codes.OutOfRange,
		codes.Unimplemented:
		return err
	case codes.PermissionDenied, codes.Unauthenticated:
		return fmt.Errorf("%w: %w", driver.ErrDenied, err)
	case codes.ResourceExhausted: // the database is full, or Raft has too many entries to apply
		return fmt.Errorf("%w: %w", driver.ErrRefused, err)
	}
	// Keep only the text, because an internal timeout must not be mistaken for the caller's deadline.
	return netcall.Classify(errors.New(err.Error()))
}

// isTransient reports whether a request that failed with err should be repeated at once, perhaps on another member.
func isTransient(err error) bool {
	return driver.IsOutage(err) || errors.Is(err, rpctypes.ErrAuthOldRevision)
}

func errorCode(err error) codes.Code {
	if etcdErr, ok := errors.AsType[rpctypes.EtcdError](err); ok {
		return etcdErr.Code()
	}
	return status.Code(err)
}
