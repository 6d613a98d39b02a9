package etcdlock

import (
	"errors"
	"fmt"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/holdfast-go/holdfast/driver"
)

// classify converts a temporary error from the etcd client to ErrUnavailable, and returns any other error unchanged.
func classify(err error) error {
	if !isTemporary(err) || errors.Is(err, driver.ErrUnavailable) {
		return err
	}
	//nolint:errorlint // an internal timeout must not be mistaken for the caller's deadline
	return fmt.Errorf("%w: %v", driver.ErrUnavailable, err)
}

// isTemporary reports whether a request that returned err might succeed if it were retried.
func isTemporary(err error) bool {
	switch errorCode(err) { //nolint:exhaustive // all other codes are temporary
	case codes.OK, codes.InvalidArgument, codes.NotFound, codes.PermissionDenied, codes.FailedPrecondition,
		codes.OutOfRange, codes.Unimplemented:
		return errors.Is(err, rpctypes.ErrAuthOldRevision)
	}
	return true
}

func errorCode(err error) codes.Code {
	if etcdErr, ok := errors.AsType[rpctypes.EtcdError](err); ok {
		return etcdErr.Code()
	}
	return status.Code(err)
}
