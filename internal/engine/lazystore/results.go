package lazystore

import "github.com/holdfast-go/holdfast/driver"

// ClientResults returns the field in which a *holdfast.Client keeps its default result store. Package holdfast sets
// this variable, so that package once can reach the field without a method in the public API.
//
// A global map with weak keys would leak: a result store can refer to its client, which would then never be freed.
var ClientResults func(client any) *Value[driver.ResultStore]
