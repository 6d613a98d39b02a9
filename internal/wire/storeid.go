package wire

import (
	"fmt"
	"time"
)

// StoreIDLen is the length of the ID that a daemon creates for a new store.
const StoreIDLen = 16

// RecoveredStoreID returns the ID of a store that is recovered at the given time from a copy of the store with the ID
// previous. It consists of the ID of the original store and the time, so a store knows its predecessors without a list,
// including those that were themselves recovered after the copy was made.
func RecoveredStoreID(previous string, at time.Time) string {
	return fmt.Sprintf("%s%012x", originalStoreID(previous), at.UnixMilli())
}

// Supersedes reports whether the store with the given ID has replaced the other one in a recovery.
func Supersedes(id, other string) bool {
	isRecovered := len(id) == len(RecoveredStoreID(id, time.UnixMilli(0)))
	return isRecovered && originalStoreID(id) == originalStoreID(other) && id > other
}

func originalStoreID(id string) string { return id[:min(len(id), StoreIDLen)] }
