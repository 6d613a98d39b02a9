package holdfast

import "github.com/holdfast-go/holdfast/driver"

// Store keeps locks. Each store's package has a function that opens one. See [driver.Store] to implement your own.
type Store = driver.Store

// StoreInfo describes a store's guarantees and capabilities, such as its Class, its range of TTLs, its Grace period and
// whether it supports shared locks. See [driver.Info] for the fields.
type StoreInfo = driver.Info

// Class says how a store keeps a lock exclusive. It is a string, from "A" to "D".
type Class = driver.Class

// The classes. A, B and C are different designs rather than grades. Each store's documentation lists the faults it does
// not tolerate.
const (
	ClassA Class = driver.ClassA // consensus among several servers
	ClassB Class = driver.ClassB // one primary server or host at a time; holds end with their session
	ClassC Class = driver.ClassC // one primary server at a time; holds expire by its clock
	ClassD Class = driver.ClassD // best effort; a documented fault can produce two holders and lose any stored results
)
