package etcdlock

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/status"

	"github.com/holdfast-go/holdfast/driver"
)

type memberKey struct{}

// withMember returns a context for requests to m. A login that such a request causes joins m.logins.
func withMember(ctx context.Context, m *member) context.Context {
	return context.WithValue(ctx, memberKey{}, m)
}

// A login controls how a client that [OpenStore] created with a password logs in. The etcd client does so when it
// starts, whenever a request finds that it has no valid token, and for each watch stream.
type login struct {
	credentials func() (user, password string, err error)
	done        atomic.Bool // the client has logged in, or found that authentication is disabled
}

// intercept is a gRPC interceptor that reads the current password for each login, and merges a member's concurrent
// logins.
func (l *login) intercept(ctx context.Context, method string, request, response any,
	conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption,
) error {
	result, isLogin := response.(*pb.AuthenticateResponse)
	m, hasMember := ctx.Value(memberKey{}).(*member)
	switch {
	case isLogin && !hasMember:
		return rpctypes.ErrGRPCAuthNotEnabled // makes the client skip the login at its start
	case !isLogin && !l.done.Load():
		return rpctypes.ErrGRPCUserEmpty // makes it log in now, lest the server go by its certificate instead
	case !isLogin:
		return invoke(ctx, method, request, response, conn, opts...)
	}

	user, password, err := l.credentials()
	if err != nil { // the file may be missing for a moment while it is replaced
		return fmt.Errorf("%w: %w", driver.ErrDenied, err)
	}
	request = &pb.AuthenticateRequest{Name: user, Password: password}
	opts = append(opts, grpc.WaitForReady(false)) // report why a connection failed instead of timing out
	result.Token, err = m.logins.do(ctx, func() (string, error) {
		err := invoke(ctx, method, request, response, conn, opts...)
		return result.Token, err
	})
	if err == nil || errors.Is(rpctypes.Error(err), rpctypes.ErrAuthNotEnabled) {
		l.done.Store(true)
	}
	return err
}

// A loginGroup merges the concurrent logins on one connection, since each costs the server a password hash.
type loginGroup struct {
	mutex chan struct{} // a cancelable mutex, held during a login; guards the remaining fields

	// The outcome of the last login that the server answered.
	token      string
	err        error
	finishedAt driver.Instant
}

// do calls send, unless another login finishes while it waits for the mutex.
func (g *loginGroup) do(ctx context.Context, send func() (token string, err error)) (string, error) {
	start := driver.Now()
	select {
	case g.mutex <- struct{}{}:
		defer func() { <-g.mutex }()
	case <-ctx.Done():
		return "", status.FromContextError(ctx.Err()).Err()
	}
	if g.finishedAt > start {
		return g.token, g.err
	}
	token, err := send()
	if !isTransient(classify(err)) {
		g.token = token
		g.err = err
		g.finishedAt = driver.Now()
	}
	return token, err
}
