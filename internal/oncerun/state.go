package oncerun

import (
	"sync"
	"sync/atomic"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/engine"
	"github.com/holdfast-go/holdfast/internal/lazystore"
)

// clientState is what all runners of one client share. The client keeps it, because programs create a runner for each
// request.
type clientState struct {
	results    lazystore.Value[driver.ResultStore] // the default result store
	neededLock atomic.Bool                         // the latest lookup has left its call in need of the lock
	releases   sync.Map                            // from a lock's name to a channel that its pending release closes
}

func stateOf(locks *engine.Client) *clientState {
	for {
		if state, ok := locks.OnceState().Load().(*clientState); ok {
			return state
		}
		locks.OnceState().CompareAndSwap(nil, &clientState{})
	}
}
