package etcdlock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/dsn"
)

// patience bounds requests that do not tell a TTL.
const patience = 10 * time.Second

// Open makes a client of the locks in the cluster at a URL. o may be nil. See [OpenStore]: here the user needs no
// rights but those for o.Prefix.
func Open(ctx context.Context, url string, o *holdfast.Options) (*holdfast.Client, error) {
	store, err := open(ctx, url, cmp.Or(o, &holdfast.Options{}).Prefix)
	if err != nil {
		return nil, err
	}
	return holdfast.New(store, o)
}

// OpenStore makes a store from a URL. It fails if the cluster does not answer within 10 seconds, is too old, or the
// user may not read and write the keys that begin with "holdfast/":
//
//	etcd://[USER:PASSWORD@]HOST[:2379],…
//
// With etcds it uses TLS. Parameters are password_file, password_env, ca, cert and key.
func OpenStore(ctx context.Context, url string) (driver.Store, error) { return open(ctx, url, "") }

func open(ctx context.Context, url, prefix string) (driver.Store, error) {
	u := dsn.Parse(url, "2379", "etcd")
	login, secure := u.Login(), u.TLS()
	if u.Path != "" && u.Path != "/" {
		u.Problem("a cluster has no path")
	}
	if err := u.Err(); err != nil {
		return nil, err
	}
	user, password, err := login()
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	end, _ := ctx.Deadline()
	client, err := clientv3.New(clientv3.Config{
		Endpoints: u.Hosts, TLS: secure, Username: user, Password: password, Logger: zap.NewNop(),
		DialTimeout:       max(time.Until(end), time.Millisecond),
		DialKeepAliveTime: patience, DialKeepAliveTimeout: 2 * time.Second,
		DialOptions: []grpc.DialOption{grpc.WithNoProxy()},
	})
	if err != nil {
		return nil, failure(err)
	}
	s := New(client)
	s.close = client.Close
	if err := s.check(ctx, root+prefix); err != nil {
		return nil, errors.Join(err, s.Close())
	}
	return s, nil
}

// check looks at the version, and at the rights for keys that begin with prefix.
func (s *Store) check(ctx context.Context, prefix string) error {
	// This fails at once if there is no connection. Some newer releases answer only administrators.
	server, err := pb.NewMaintenanceClient(s.client.ActiveConnection()).Status(ctx, &pb.StatusRequest{})
	if err = s.fail(err); errors.Is(err, driver.ErrUnavailable) {
		return err
	}
	var major, minor int
	_, _ = fmt.Sscanf(server.GetVersion(), "%d.%d", &major, &minor)
	if err == nil && (major < 3 || major == 3 && minor < 4) {
		return fmt.Errorf("%w: etcd %s is too old, 3.4 is needed", driver.ErrUnsupported, server.GetVersion())
	}
	// The server looks at the rights for all of this, and only reads.
	_, err = s.client.Txn(ctx).If(clientv3.Compare(clientv3.CreateRevision(prefix), "<", 0)).
		Then(clientv3.OpPut(prefix, "")).Else(clientv3.OpGet(prefix, clientv3.WithPrefix(), clientv3.WithLimit(1))).Commit()
	if err != nil {
		return fmt.Errorf("read and write keys that begin with %s: %w", prefix, s.fail(err))
	}
	return nil
}

// fail is failure. The next request tries to connect at once, though pauses between attempts grow to two minutes.
func (s *Store) fail(err error) error {
	err = failure(err)
	if errors.Is(err, driver.ErrUnavailable) {
		s.client.ActiveConnection().ResetConnectBackoff()
	}
	return err
}

// failure marks errors that may pass, and not those that the server would repeat.
func failure(err error) error {
	if err == nil || errors.Is(err, driver.ErrUnavailable) {
		return err
	}
	err = rpctypes.Error(err)
	code := status.Code(err)
	if known, ok := errors.AsType[rpctypes.EtcdError](err); ok {
		code = known.Code()
	}
	switch code { //nolint:exhaustive // the others may pass
	case codes.InvalidArgument, codes.PermissionDenied, codes.FailedPrecondition, codes.OutOfRange, codes.Unimplemented:
		if !errors.Is(err, rpctypes.ErrAuthOldRevision) {
			return err
		}
	}
	return fmt.Errorf("%w: %v", driver.ErrUnavailable, err) //nolint:errorlint // it may be the end of a ctx of ours
}
