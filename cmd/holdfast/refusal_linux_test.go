package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// outputLines has what can follow a job in a shell, and whether that would lose the job's output at a skip.
var outputLines = map[string]bool{
	"> out":                       true,
	"> out 2> errors":             true,
	"2>&1 > out":                  true,
	"| gzip > out":                true,
	"| gzip > out 2>&1":           true,
	"| cat | gzip | cat > out":    true,
	"| tee out > /dev/null":       true,
	"":                            false,
	">> out":                      false,
	"> out 2>&1":                  false,
	"> /dev/null":                 false,
	"2> errors":                   false,
	"| cat":                       false,
	"| cat 2> errors > /dev/null": false,
	"| gzip >> out":               false,
	"| tee -a out":                false,
	"2>&1 | tee out":              false,
	"&& echo done > out":          false,
	"| cat; echo done > out":      false,
}

// A pipeline's other commands get a second to open their files, which a busy machine can exceed. Here the job starts
// only once the file exists.
func jobBefore(rest, flags string) string {
	job := "holdfast cron --one-host " + flags + " job -- sh -c 'echo dump; touch ran'"
	if outputLines[rest] && strings.HasPrefix(rest, "|") {
		job = "{ until [ -e out ]; do sleep 0.01; done; exec " + job + "; }"
	}
	return job + " " + rest
}

func (e *env) wantRefusal(refused bool) {
	e.Helper()
	if _, err := os.Stat(filepath.Join(e.dir, "ran")); (err != nil) != refused {
		e.Errorf("the job has run: %v, want %v", err == nil, !refused)
	}
	if refused {
		e.start("jobs", "--exit-code", "job").wantExit(1, "job is failing", "would empty", "/out")
	} else {
		e.start("jobs", "--exit-code", "job").wantExit(0, "job is ok")
	}
}

func TestJobThatOverwritesAFileIsRefused(t *testing.T) {
	t.Parallel()
	for rest, refused := range outputLines {
		t.Run(rest, func(t *testing.T) {
			e := newFileEnv(t)
			e.launch("bash", "-c", jobBefore(rest, "")+"; true").wantExit(0)
			e.wantRefusal(refused)
		})
	}
}

func TestInheritedFilesAreNotRefused(t *testing.T) {
	t.Parallel()
	const job = "holdfast cron --one-host job -- touch ran"
	for name, script := range map[string]string{
		"the log of a script":     "exec > out 2>&1; " + job + " | cat",
		"the lock of a script":    "exec 9> out; " + job + " | cat",
		"the log of a scheduler":  "exec > out; touch -d yesterday out; " + job,
		"StandardOutput=file:out": "SYSTEMD_EXEC_PID=$$ exec " + job + " > out",
	} {
		t.Run(name, func(t *testing.T) {
			e := newFileEnv(t)
			e.launch("sh", "-c", script).wantExit(0)
			e.wantRefusal(false)
		})
	}
}

func TestMissingCommandIsAFailure(t *testing.T) {
	e := newFileEnv(t)
	e.start("cron", "--one-host", "--once-per", "day", "job", "--", "./missing").wantExit(127)
	if out := e.start("jobs", "--exit-code", "job").wantExit(1, "command not found"); strings.Count(out, "failed") != 2 {
		t.Errorf("want one failed run, in the summary and in the list: %s", out)
	}
}
