// Command recording produces the animation in the README. Two holdfast processes contend for a lock on a real Redis
// server, and the holder is cut off from it. Their output is written, with its timing, as an SVG image.
//
// Run it with "make recording", or as:
//
//	recording HOLDFAST OUTPUT.svg
package main

import (
	"bufio"
	"errors"
	"fmt"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/holdfast-go/holdfast/internal/fixtures/testserver"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/redistest"
)

// Both workers run this command. The TTL is short so that the recording is too.
const command = "holdfast run --ttl 4s report -- ./report.sh"

const script = `#!/bin/sh
trap 'echo "got SIGTERM, stopping"; exit 1' TERM
for page in $(seq "$PAGES"); do
	echo "page $page, token $HOLDFAST_FENCING_TOKEN"
	sleep 1 & wait
done
`

const exitLost = 77 // see docs/reference/cli.md

func main() {
	if len(os.Args) != 3 {
		log.Fatal("usage: recording HOLDFAST OUTPUT.svg")
	}
	lines, err := record(os.Args[1])
	if err != nil {
		log.Fatal(err)
	}
	if err := os.WriteFile(os.Args[2], render(lines), 0o644); err != nil {
		log.Fatal(err)
	}
}

// A line is one line of a worker's terminal.
type line struct {
	at     time.Duration // since the start of the recording
	worker int           // 0 for worker A, 1 for worker B
	class  string        // the CSS class: command, output, error or note
	text   string
}

// A recorder runs commands and collects their lines in the order of arrival.
type recorder struct {
	holdfast string // the executable's absolute path
	dir      string // contains the script
	start    time.Time

	mu    sync.Mutex
	lines []line
}

// record runs the scenario, and returns an error unless it ends as the README says.
func record(holdfast string) ([]line, error) {
	holdfast, err := filepath.Abs(holdfast)
	if err != nil {
		return nil, err
	}
	redis, err := redistest.Start()
	if err != nil {
		return nil, err
	}
	defer redis.Close()
	link, err := testserver.NewRelay(redis.Addr())
	if err != nil {
		return nil, err
	}
	defer link.Close()
	if err := os.WriteFile(filepath.Join(redis.Dir, "report.sh"), []byte(script), 0o755); err != nil {
		return nil, err
	}

	r := &recorder{holdfast: holdfast, dir: redis.Dir, start: time.Now()}
	var workers sync.WaitGroup
	var errA, errB error
	workers.Go(func() { errA = r.run(0, "redis://"+link.Addr(), 30, exitLost) })
	<-time.After(800 * time.Millisecond)
	workers.Go(func() { errB = r.run(1, redis.URL(), 2, 0) })
	<-time.After(800 * time.Millisecond)
	link.Freeze()
	r.add(0, "note", "(worker A is cut off from Redis)")
	workers.Wait()
	return r.lines, errors.Join(errA, errB, checkOrder(r.lines))
}

// run runs the command as a worker, with a job of the given number of pages, and waits until it exits.
func (r *recorder) run(worker int, store string, pages, wantStatus int) error {
	cmd := exec.Command(r.holdfast, strings.Fields(command)[1:]...)
	cmd.Dir = r.dir
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "HOLDFAST_STORE=" + store, fmt.Sprint("PAGES=", pages)}
	output, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	cmd.Stderr = cmd.Stdout
	r.add(worker, "command", "$ "+command)
	if err := cmd.Start(); err != nil {
		return err
	}
	for scanner := bufio.NewScanner(output); scanner.Scan(); {
		class := "output"
		if strings.HasPrefix(scanner.Text(), "holdfast:") {
			class = "error"
		}
		r.add(worker, class, scanner.Text())
	}
	_ = cmd.Wait() // only the status matters
	status := cmd.ProcessState.ExitCode()
	if status != wantStatus {
		return fmt.Errorf("worker %c exited with status %d, want %d", 'A'+worker, status, wantStatus)
	}
	r.add(worker, "note", fmt.Sprintf("(exit status %d)", status))
	return nil
}

func (r *recorder) add(worker int, class, text string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.lines = append(r.lines, line{at: time.Since(r.start), worker: worker, class: class, text: text})
}

// checkOrder returns an error if worker A's job printed anything after worker B's had begun.
func checkOrder(lines []line) error {
	begun := false
	for _, l := range lines {
		switch {
		case l.class != "output":
		case l.worker == 1:
			begun = true
		case begun:
			return fmt.Errorf("worker A printed %q after worker B had begun", l.text)
		}
	}
	return nil
}
