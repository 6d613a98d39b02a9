package kubelock

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"strings"

	"github.com/holdfast-go/holdfast/driver"
)

var (
	errNotFound  = errors.New("not found")
	errConflict  = errors.New("a precondition failed")
	errThrottled = fmt.Errorf("%w: the API server is throttling requests (429)", driver.ErrRefused)
	errFull      = fmt.Errorf("%w, and its Lease has no room for another holder or waiter", driver.ErrHeld)
)

// storageOutage matches the messages with which the API server passes on, with status 500, that it cannot use etcd. It
// has the same status for failures that concern only one client, such as those of an authorization webhook.
var storageOutage = regexp.MustCompile(`^(Internal error occurred: )?(` +
	`(rpc error: code = \w+ desc = )?(etcdserver: (request timed out|leader changed|no leader|server stopped)|` +
	`raft proposal dropped|context deadline exceeded)|rpc error: code = (Unavailable|DeadlineExceeded)|` +
	`The \w+ operation against .* could not be completed at this time)`)

// statusError is an unsuccessful response. The exported fields are those of a Kubernetes Status object.
type statusError struct {
	verb string

	Code    int
	Message string
	Details struct {
		Name   string
		Causes []struct{ Reason, Field string }
	}
}

func readStatus(verb string, response *http.Response) error {
	const maxSize = 1 << 20
	e := &statusError{verb: verb}
	data, err := io.ReadAll(io.LimitReader(response.Body, maxSize))
	if err != nil {
		return fmt.Errorf("%w: %s leases: %w", driver.ErrUnavailable, verb, err)
	}
	_ = json.Unmarshal(data, e) // a proxy may not send a Status
	e.Code = response.StatusCode
	e.Message = cmp.Or(e.Message, http.StatusText(response.StatusCode))
	return e
}

func (e *statusError) Error() string {
	text := fmt.Sprintf("%s leases: %s (%d)", e.verb, e.Message, e.Code)
	switch {
	case e.missingPermission():
		text += "; " + roleHint
	case e.exceedsQuota():
		text += "; raise count/leases.coordination.k8s.io in the namespace's ResourceQuota"
	case strings.Contains(e.Message, "database space exceeded"):
		text += "; ask the cluster's administrator to compact and defragment its etcd, or to raise the quota"
	}
	for _, class := range []error{driver.ErrDenied, driver.ErrRefused, driver.ErrUnavailable} {
		if errors.Is(e, class) {
			return class.Error() + ": " + text
		}
	}
	return text
}

// missingPermission distinguishes a denial by the authorizer from one by admission control.
func (e *statusError) missingPermission() bool {
	return e.Code == http.StatusForbidden && strings.Contains(e.Message, "cannot "+e.verb)
}

// exceedsQuota reports whether a ResourceQuota is used up.
func (e *statusError) exceedsQuota() bool {
	return e.Code == http.StatusForbidden && strings.Contains(e.Message, "exceeded quota")
}

// Unwrap classifies the response. A server error is an outage only if it is known to affect all clients.
func (e *statusError) Unwrap() error {
	causes := e.Details.Causes
	switch e.Code {
	case http.StatusNotFound:
		if e.Details.Name == "" { // from a proxy, so it says nothing about the Lease
			return driver.ErrRefused
		}
		return errNotFound
	case http.StatusConflict:
		return errConflict
	case http.StatusUnprocessableEntity:
		if len(causes) == 0 && e.verb == "patch" { // a test operation failed
			return errConflict
		}
		if len(causes) > 0 && causes[0].Reason == "FieldValueTooLong" && causes[0].Field == "metadata.annotations" {
			return errFull
		}
	case http.StatusTooManyRequests:
		return errThrottled
	case http.StatusUnauthorized:
		return driver.ErrDenied
	case http.StatusForbidden:
		if e.missingPermission() {
			return driver.ErrDenied
		}
		if strings.Contains(e.Message, "quota") { // a ResourceQuota is used up, or its usage is not yet known
			return driver.ErrRefused
		}
	case http.StatusGone:
		return driver.ErrRefused
	case http.StatusRequestTimeout, http.StatusBadGateway, http.StatusServiceUnavailable, http.StatusGatewayTimeout:
		return driver.ErrUnavailable
	case http.StatusInternalServerError:
		if storageOutage.MatchString(e.Message) {
			return driver.ErrUnavailable
		}
	}
	if e.Code >= http.StatusInternalServerError {
		return driver.ErrRefused
	}
	return nil
}
