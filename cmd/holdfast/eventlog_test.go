package main

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

func TestEventLogIsAppendedToFile(t *testing.T) {
	forEachStore(t, func(e *env) {
		for _, label := range []string{"first", "second"} {
			e.startHelper("run --event-log events.log --label "+label+" L", "exit", "0").wantExit(0)
		}
		text, err := os.ReadFile(filepath.Join(e.dir, "events.log"))
		must(e.T, err)
		var got []string
		pattern := regexp.MustCompile(`"event":"(\w+)".*"lock":"L".*"holder":"(\w+)"`)
		for _, m := range pattern.FindAllStringSubmatch(string(text), -1) {
			got = append(got, m[2]+" "+m[1])
		}
		if strings.Join(got, ", ") != "first acquired, first released, second acquired, second released" {
			e.Errorf("event log = %s", text)
		}
	})
}

func TestUnwritableEventLogDoesNotStopCommand(t *testing.T) {
	e := newFileEnv(t)
	output := e.startHelper("run --event-log missing/events.log L", "exit", "0", "ran").wantExit(0, "ran")
	if n := strings.Count(output, "cannot write to --event-log"); n != 1 {
		t.Errorf("%d warnings, want 1: %s", n, output)
	}
}
