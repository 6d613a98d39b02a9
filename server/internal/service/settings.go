package service

import (
	"context"
	"slices"
	"time"

	"github.com/holdfast-go/holdfast/driver/retry"
	"github.com/holdfast-go/holdfast/internal/recheck"
	"github.com/holdfast-go/holdfast/internal/storepolicy"
)

// recheckInterval separates the checks of the store's settings, and limits the duration of each.
const recheckInterval = 15 * time.Second

// watchSettings keeps the store's Info true until ctx is done. A store that has become unsafe keeps granting locks,
// because the change may be part of an incident that a refusal would deepen.
func (s *Service) watchSettings(ctx context.Context) {
	known := s.Store.Info()
	for retry.Sleep(ctx, recheckInterval) {
		limited, cancel := context.WithTimeout(ctx, recheckInterval)
		_ = recheck.Settings(limited, s.backend) // the health probe reports a store that fails
		cancel()
		info := s.Store.Info()
		for _, warning := range info.Warnings {
			// The daemon logs a store's first warnings when it opens the store, and logClass has the lowered ones.
			if !known.Unopened && !slices.Contains(known.Warnings, warning) && !slices.Contains(info.Lowered, warning) {
				s.riskLog.Warn(warning)
			}
		}
		known = info
	}
}

// logClass logs when a store that has just granted a lock has become unsafe, and when it has been corrected.
func (s *Service) logClass() {
	info := s.Store.Info()
	warning := storepolicy.ClassWarning(&info)
	unsafe := warning != ""
	switch changed := s.warnedOfClass.Swap(unsafe) != unsafe; {
	case changed && unsafe:
		s.riskLog.Warn(warning)
	case changed:
		s.riskLog.Info("the store is safe now")
	}
}
