package wire

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
)

// Errors that the daemon adds to those of the store.
var (
	ErrUnauthenticated = errors.New("missing or invalid access token")
	ErrForbidden       = errors.New("permission denied")
	ErrQuota           = errors.New("quota exceeded")
	ErrMisdirected     = fmt.Errorf("%w: only the daemon that granted this lease can serve it", driver.ErrUnavailable)
)

// statuses maps errors to HTTP status codes and back. The first match applies.
var statuses = []struct {
	err    error
	status int
}{
	{ErrUnauthenticated, http.StatusUnauthorized},
	{ErrForbidden, http.StatusForbidden},
	{ErrQuota, http.StatusTooManyRequests},
	{ErrMisdirected, http.StatusMisdirectedRequest},
	{driver.ErrLost, http.StatusGone},
	{driver.ErrHeld, http.StatusLocked},
	{driver.ErrInvalid, http.StatusUnprocessableEntity},
	{driver.ErrUnsupported, http.StatusNotImplemented},
	{driver.ErrUnavailable, http.StatusServiceUnavailable},
	{holdfast.ErrClosed, http.StatusServiceUnavailable},
	{context.Canceled, http.StatusServiceUnavailable},
	{context.DeadlineExceeded, http.StatusServiceUnavailable},

	// Responses from the HTTP server itself or from a proxy.
	{driver.ErrInvalid, http.StatusBadRequest},
	{driver.ErrInvalid, http.StatusRequestEntityTooLarge},
	{driver.ErrUnavailable, http.StatusRequestTimeout},
	{driver.ErrUnavailable, http.StatusBadGateway},
	{driver.ErrUnavailable, http.StatusGatewayTimeout},
}

// StatusOf returns the HTTP status code for err, which is 200 for nil and 500 for an unknown error.
func StatusOf(err error) int {
	if err == nil {
		return http.StatusOK
	}
	for _, s := range statuses {
		if errors.Is(err, s.err) {
			return s.status
		}
	}
	return http.StatusInternalServerError
}

// ProblemType is the media type of a [Problem].
const ProblemType = "application/problem+json"

// Problem is an error response in the format of RFC 9457.
type Problem struct {
	Status int    `json:"status" doc:"HTTP status code"`
	Title  string `json:"title" doc:"Name of the status code"`
	Detail string `json:"detail" doc:"Human-readable explanation"`
	Holder string `json:"holder,omitempty" doc:"With status 423, the holder's label if the store reports it"`
	Code   string `json:"code,omitempty" enum:"interrupted,mismatch,too_large,unencodable" doc:"Cause of a 409"`
}

// NewProblem returns a problem with the given HTTP status code.
func NewProblem(status int, detail string) *Problem {
	return &Problem{Status: status, Title: http.StatusText(status), Detail: detail}
}

// ProblemOf returns the response for a non-nil error.
func ProblemOf(err error) *Problem {
	if p, ok := errors.AsType[*Problem](err); ok {
		return p
	}
	p := NewProblem(StatusOf(err), strings.ReplaceAll(err.Error(), "\n", "; "))
	holder, _ := errors.AsType[driver.HeldError](err)
	p.Holder = string(holder)
	return p
}

func (p *Problem) Error() string { return p.Detail }

// Unwrap returns the error that corresponds to the status code, or nil if there is none.
func (p *Problem) Unwrap() error {
	if p.Status == http.StatusLocked && p.Holder != "" {
		return driver.HeldError(p.Holder)
	}
	for _, s := range statuses {
		if s.status == p.Status {
			return s.err
		}
	}
	return nil
}

// GetStatus returns the status code, for the daemon's HTTP framework.
func (p *Problem) GetStatus() int { return p.Status }

// ContentType returns [ProblemType], for the daemon's HTTP framework.
func (p *Problem) ContentType(string) string { return ProblemType }
