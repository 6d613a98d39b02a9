package redislock

import "github.com/holdfast-go/holdfast/driver"

// ForceBatches makes s try a batch for every lock, even in a lone call.
func ForceBatches(opened driver.Store) {
	s := opened.(*store)
	s.contention.Forced, s.takings.Forced, s.givingsBack.Forced = true, true, true
}

// ForceLane makes s dial a lane at its first lone call.
func ForceLane(opened driver.Store) { opened.(*store).client.(*redialer).laneAfter = 1 }

// HasLane reports whether s has a lane.
func HasLane(opened driver.Store) bool {
	r := opened.(*store).client.(*redialer)
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.current != nil && r.current.lane.Load() != nil
}
