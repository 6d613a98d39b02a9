package redislock

import "github.com/holdfast-go/holdfast/driver"

// ForceBatches makes s try a batch for every lock, even in a lone call.
func ForceBatches(opened driver.Store) {
	s := opened.(*store)
	s.contention.Forced, s.acquireBatcher.Forced, s.releaseBatcher.Forced = true, true, true
}
