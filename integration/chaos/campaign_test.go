//go:build linux

package main

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/integration/chaos/internal/topology"
)

func TestSeedDeterminesSchedule(t *testing.T) {
	schedule := func(seed uint64) (names []string) {
		for _, f := range (spec{Seed: seed, Rounds: 2}).schedule(topology.All()[0]) {
			names = append(names, f.Name)
		}
		return names
	}
	if a, b := schedule(1), schedule(1); !slices.Equal(a, b) {
		t.Errorf("one seed produced both %v and %v", a, b)
	}
	if a, b := schedule(1), schedule(2); slices.Equal(a, b) {
		t.Errorf("two seeds both produced %v", a)
	}
}

func TestPlan(t *testing.T) {
	for _, test := range []struct{ topologies, faults, stages, want string }{
		{"redis,etcd", "", "single,load", "[redis/single etcd/single redis/load etcd/load]"},
		{"redis,etcd", "switchover", "load,overlap", "[etcd/overlap]"},
		{"redis,daemon-postgres", "store-slow-commit", "single,load", "[daemon-postgres/load]"},
		{"redis", "switchover", "single", `unknown fault "switchover"`},
		{"oracle", "", "single", `unknown topology "oracle"`},
		{"redis", "", "double", `unknown stage "double"`},
	} {
		c := campaign{
			topologies: test.topologies, faults: test.faults, stages: test.stages,
			cores: 1, base: spec{Rounds: 1, Load: 1, Surge: 1},
		}
		if got := fmt.Sprint(c.plan()); !strings.Contains(got, test.want) {
			t.Errorf("plan() = %s, want %s", got, test.want)
		}
	}
}

func TestSaveResultReplacesOnlyRerunRows(t *testing.T) {
	path := filepath.Join(t.TempDir(), "results.csv")
	run := func(name, stage string, holds int) result {
		s := spec{Topology: name, Stage: stage, TTL: 6 * time.Second}
		return result{Spec: s, Commit: fmt.Sprint("commit", holds), Holds: holds, Faults: 1}
	}
	for _, r := range []result{
		run("etcd", "load", 1), run("etcd", "single", 20), run("redis", "load", 300),
		run("etcd", "load", 4),
	} {
		if err := saveResult(path, r); err != nil {
			t.Fatal(err)
		}
	}
	table, _ := os.ReadFile(path)
	lines := slices.Collect(strings.Lines(string(table)))
	want := []string{"Topology,Stage,", "etcd,load,6s,4,", "etcd,single,6s,20,", "redis,load,6s,300,"}
	if !slices.EqualFunc(lines, want, strings.HasPrefix) {
		t.Errorf("the lines do not start with %q:\n%s", want, table)
	}
	want = []string{",Commit,", ",commit4,", ",commit20,", ",commit300,"}
	if !slices.EqualFunc(lines, want, strings.Contains) {
		t.Errorf("the lines do not contain %q:\n%s", want, table)
	}
}
