package driver_test

import (
	"fmt"

	"github.com/holdfast-go/holdfast/driver"
)

// Two readers hold the lock. The third reader waits, because a writer arrived before it.
func ExampleCountHolders() {
	const shared, exclusive = -1, 1
	queue := []driver.Contender{{Limit: shared}, {Limit: shared}, {Limit: exclusive}, {Limit: shared}}
	fmt.Println(driver.CountHolders(queue, func(c driver.Contender) int { return c.Limit }))
	// Output: 2
}
