package kubelock

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"

	"github.com/holdfast-go/holdfast/driver"
)

const roleHint = `bind the Role that "holdfast schema --store kubernetes://" prints`

// checkAccess verifies the credentials, the namespace and the permissions.
func (a *api) checkAccess(ctx context.Context) error {
	denied, err := a.deniedVerbs(ctx)
	if err == nil && len(denied) > 0 {
		// A server that is starting denies everything until it has loaded the Roles.
		if a.mayBeStarting(ctx) {
			return fmt.Errorf("%w: the API server may still be starting: %s", driver.ErrUnavailable, denied[0].Message)
		}
		denied, err = a.deniedVerbs(ctx)
	}
	switch {
	case errors.Is(err, errThrottled) && a.clock.Known():
		return nil // the server is running, and any missing permission will be named when it is needed
	case err != nil:
		return err
	case len(denied) > 0:
		var verbs []string
		for _, d := range denied {
			verbs = append(verbs, d.verb)
		}
		return fmt.Errorf("%w: no permission to %s leases.coordination.k8s.io in namespace %q; %s (%s)",
			driver.ErrDenied, strings.Join(verbs, ", "), a.namespace, roleHint, denied[0].Message)
	case !a.clock.Known():
		return errors.New("the API server's responses have no Date header; configure the proxy to forward it")
	}
	return nil
}

// deniedVerbs tries each verb without changing anything, and returns the responses that deny it.
func (a *api) deniedVerbs(ctx context.Context) (denied []*statusError, err error) {
	name := leaseName("check/" + rand.Text())
	for _, r := range []request{
		{verb: "get", name: name},
		{verb: "list", query: selectName(name)},
		{verb: "watch", query: watchQuery(name)},
		{verb: "create", query: url.Values{"dryRun": {"All"}}, body: newLease(name, nil)},
		{verb: "patch", name: name, body: patch{}},
		{verb: "delete", name: name},
	} {
		err := a.do(ctx, &r, nil)
		status, ok := errors.AsType[*statusError](err)
		switch {
		case err == nil:
		case !ok:
			return nil, err
		case status.Code == http.StatusUnauthorized:
			return nil, fmt.Errorf("%w: the API server rejected the credentials (401); "+
				"check the kubeconfig or service account", driver.ErrDenied)
		case status.missingPermission():
			denied = append(denied, status)
		case status.Code == http.StatusForbidden: // by a quota, for example, which does not affect existing locks
		case errors.Is(err, errNotFound) && r.verb == "create":
			return nil, fmt.Errorf("%w namespace %q: does not exist; create it first", driver.ErrInvalid, a.namespace)
		case !errors.Is(err, errNotFound):
			return nil, err
		}
	}
	return denied, nil
}

// ready returns nil if the API server has finished starting.
func (a *api) ready(ctx context.Context) error {
	return a.do(ctx, &request{verb: "get", path: "readyz"}, nil)
}

// mayBeStarting reports whether the API server is not ready, which it signals with status 500, or cannot be reached.
func (a *api) mayBeStarting(ctx context.Context) bool {
	err := a.ready(ctx)
	status, responded := errors.AsType[*statusError](err)
	return driver.IsOutage(err) || responded && status.Code == http.StatusInternalServerError
}
