package redislock

import (
	"context"

	"github.com/holdfast-go/holdfast/driver"
)

// Space implements [driver.Bounded]. The capacity is maxmemory, and is unknown without the permission to call INFO. In
// a Cluster, it is that of the smallest node, since any node can end up with all of a caller's keys.
func (s *store) Space(ctx context.Context) (driver.Space, error) {
	nodes, err := s.nodes(ctx)
	if err != nil {
		return driver.Space{}, err
	}
	var smallest driver.Space
	var failure error
	for _, node := range nodes {
		replies, err := s.query(ctx, node, 0, []string{"INFO", "memory"})
		if err != nil {
			failure = err
			continue
		}
		info := parseInfo(replies[0])
		capacity := parseInt(info["maxmemory"])
		if capacity > 0 && (smallest.Capacity == 0 || capacity < smallest.Capacity) {
			smallest = driver.Space{Capacity: capacity, Used: parseInt(info["used_memory"])}
		}
	}
	if smallest.Capacity == 0 && driver.IsOutage(failure) {
		return driver.Space{}, failure
	}
	return smallest, nil
}
