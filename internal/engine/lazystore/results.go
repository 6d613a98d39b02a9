package lazystore

import (
	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/engine/health"
)

// ClientResults returns the field in which a *holdfast.Client keeps its default result store, and the health of the
// store that this accompanies. Package holdfast sets this variable, so that package once can reach them without a
// method in the public API.
//
// A global map with weak keys would leak: a result store can refer to its client, which would then never be freed.
var ClientResults func(client any) (*Value[driver.ResultStore], *health.Tracker)
