//go:build unix

package main

import "testing"

func TestPurge(t *testing.T) {
	forEachStore(t, func(e *env) {
		e.start("once", "--prefix", "shop/", "k", "--", "echo", "first").wantExit(0, "first")
		e.start("once", "--prefix", "mail/", "k", "--", "echo", "first").wantExit(0, "first")
		e.start("purge").wantExit(exitUsage, "either one PREFIX or --all")
		e.start("purge", "").wantExit(exitUsage, "either one PREFIX or --all")
		e.start("purge", "--all", "shop/").wantExit(exitUsage, "either one PREFIX or --all")

		e.start("purge", "--prefix", "shop/", "k").wantExit(exitFailure, "begins with shop/k;", "holdfast purge once/k")
		e.start("purge", "shop/").wantExit(0, "deleted 1 records")
		e.start("once", "--prefix", "shop/", "k", "--", "echo", "second").wantExit(0, "second")
		e.start("once", "--prefix", "mail/", "k", "--", "echo", "second").wantExit(0, "first")

		e.start("purge", "--all").wantExit(0)
		e.start("once", "--prefix", "mail/", "k", "--", "echo", "third").wantExit(0, "third")
	})
}
