//go:build integration && long

package main

import "testing"

func TestLongHostileTenantAndFloodAffectNoOneElse(t *testing.T) {
	testIsolation(t, attackSize{connections: 10_000, holds: 4800, waits: 2000})
}
