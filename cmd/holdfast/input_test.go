//go:build unix

package main

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
)

// startWith starts holdfast with one more environment variable.
func (e *env) startWith(variable string, args ...string) *process {
	e.Helper()
	return e.launch("env", append([]string{variable, "holdfast"}, args...)...)
}

func TestMissingStoreIsRefused(t *testing.T) {
	e := newFileEnv(t)
	for _, command := range []string{"jobs --exit-code", "status", "schema", "acquire L", "purge --all", "watch"} {
		e.script("holdfast "+command).wantExit(exitUsage, "HOLDFAST_STORE", "file:///")
	}
}

func TestDamagedSettingIsRefusedByName(t *testing.T) {
	e := newFileEnv(t)
	store := "HOLDFAST_STORE=file://" + e.dir + "/locks"
	for _, variable := range []string{
		store + " ", store + " # production", store + "/$STAGE", `HOLDFAST_STORE="file://` + e.dir + `/locks"`,
		"HOLDFAST_STORE=s3://bucket/shop ", "HOLDFAST_STORE=redis://localhost\r", "HOLDFAST_STORE=postgres://localhost\r",
		`HOLDFAST_PREFIX="shop/"`, "HOLDFAST_PREFIX=shop/ ", "HOLDFAST_PREFIX=shop/\r",
	} {
		name, _, _ := strings.Cut(variable, "=")
		output := e.startWith(variable, "run", "--fail-open", "L", "--", "echo", "STARTED").wantExit(exitUsage, name)
		e.wantWithout(output, "STARTED")
	}
	if entries, err := os.ReadDir(e.dir); err != nil || len(entries) > 0 {
		t.Errorf("the directory contains %v, error %v", entries, err)
	}
}

func TestResultsUnderDamagedSettingsStayWithinReach(t *testing.T) {
	e := newFileEnv(t)
	e.store = "file://" + e.dir + "/locks%20"
	e.start("once", "--prefix", `"shop/"`, "k", "--", "echo", "first").wantExit(0)
	e.start("run", "--prefix", `"shop/"`, "L", "--", "holdfast", "once", "k", "--", "true").wantExit(0, "first")
	_, err := os.Stat(filepath.Join(e.dir, "locks "))
	must(t, err)
}

func TestUnknownLocalZoneIsRefused(t *testing.T) {
	e := newFileEnv(t)
	start := func(tz string, flags ...string) *process {
		return e.startWith("TZ="+tz, append(append([]string{"cron", "--one-host"}, flags...), "J", "--", "true")...)
	}
	for _, tz := range []string{`"Asia/Tokyo"`, "JST-9", "Asia/Tokio"} {
		start(tz, "--once-per", "day").wantExit(exitUsage, "invalid TZ")
		start(tz, "--once-per", "day", "--zone", "Asia/Tokyo").wantExit(0)
		start(tz, "--once-per", "hour").wantExit(0)
	}
	for _, tz := range []string{"", ":UTC", ":/etc/localtime", "Asia/Tokyo"} {
		start(tz, "--once-per", "month").wantExit(0)
	}
}

func TestDoctorPrintsPrefix(t *testing.T) {
	e := newFileEnv(t)
	e.startWith("HOLDFAST_PREFIX=shop/", "doctor").wantExit(0, "prefix    shop/\n")
}

func TestCompletionSuggestsOnlyPlainNames(t *testing.T) {
	e := newFileEnv(t)
	names := []string{"a7$(touch x)1", "a7`touch x`", "a7;b", "a7 b", "a7'b", "a7*", "a7/größe:1"}
	args := append(append([]string{"run"}, names...), "--", "holdfast", "__complete", "show", "a7")
	if output := e.start(args...).wantExit(0); !strings.HasPrefix(output, "a7/größe:1\n:") {
		t.Errorf("the suggestions are %q", output)
	}
}

func TestHintsAreSafeToPaste(t *testing.T) {
	e := newFileEnv(t)
	paste := func(output, before string) *process {
		_, hint, found := strings.Cut(output, before)
		if !found {
			t.Fatalf("no hint in %q", output)
		}
		hint, _, _ = strings.Cut(hint, "\n")
		return e.launch("sh", "-c", hint)
	}
	for key, status := range map[string]int{"a;touch x": 0, "a$(touch x)": 0, "a';touch x;'": exitFailure} {
		once := []string{"once", "--at-most-once", key, "--", "sh", "-c", "kill $$"}
		e.start(once...).wantExit(143)
		paste(e.start(once...).wantExit(exitInterrupted), "to run it again: ").wantExit(status)
		paste(e.start("purge", "b"+key).wantExit(exitFailure), "beginning of a key: ").wantExit(exitFailure)
		paste(e.start("run", key, "echo", key).wantExit(exitUsage), "the command: ").wantExit(0)
	}
	if _, err := os.Stat(filepath.Join(e.dir, "x")); err == nil {
		t.Error("a hint has run a key as a command")
	}
}

func TestRunRefusesTooManyNames(t *testing.T) {
	e := newDaemonEnv(t)
	start := func(count, length int) *process {
		args := []string{"run"}
		for i := range count {
			args = append(args, strconv.Itoa(1000+i)+strings.Repeat("x", length-4))
		}
		return e.start(append(args, "--", "echo", "STARTED")...)
	}
	start(1001, 4).wantExit(exitUsage, "the limit is 1000")
	start(200, 1000).wantExit(exitUsage, "the limit is 80000")
	start(1000, 80).wantExit(0, "STARTED")
}

func TestShowMentionsThePrefix(t *testing.T) {
	e := newFileEnv(t)
	const hint = "pass it as --prefix"
	e.script(`holdfast run --store "$A" prod/L -- holdfast show L`).wantExit(0, "L is free", hint)
	for _, command := range []string{"show prod/L", "show --exit-code L", "show --prefix test/ L"} {
		e.wantWithout(e.script(`holdfast run --store "$A" prod/L -- holdfast `+command).wantExit(0), hint)
	}
}

func TestRepeatedRunUnderPrefixThatContainsOnce(t *testing.T) {
	e := newFileEnv(t)
	for _, prefix := range []string{"nonce/prod/", "once/prod/"} {
		e.start("once", "--prefix", prefix, "pay-42", "--", "sh", "-c", "kill $$").wantExit(143)
		e.start("once", "--prefix", prefix, "pay-42", "--", "true").wantExit(0)
		e.start("once", "--prefix", prefix, "--repeated").wantExit(0, "times  pay-42\n")
	}
}
