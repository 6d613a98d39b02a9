//go:build integration && long

package main

import (
	"testing"
	"time"
)

func TestLongHostileTenantsAndFloodAffectNoOneElse(t *testing.T) {
	// A minute covers several compactions, and lets refused tenants resume.
	testIsolation(t, attackSize{connections: 10_000, waits: 2000, writers: 16, quotaMiB: 64, duration: time.Minute})
}
