package server

import (
	"context"

	"github.com/holdfast-go/holdfast/jobs"
	"github.com/holdfast-go/holdfast/server/internal/httpapi"
)

// Jobs returns the recorded jobs, sorted by name, for use in metrics. Their runs must not be modified. If ctx belongs
// to a request for [Options.Metrics], the result has only the jobs that its caller may view. For each access token, it
// has at most 500 jobs that need attention and 500 others.
//
// Jobs blocks for at most two seconds. Along with an error, it returns the latest jobs it has, which may be outdated or
// incomplete. The error matches [holdfast.ErrUnsupported] if there is no result store.
func (s *Server) Jobs(ctx context.Context) ([]jobs.Job, error) {
	return s.svc.Jobs(httpapi.CallerOf(ctx))
}
