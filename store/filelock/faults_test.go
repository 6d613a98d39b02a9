package filelock

import (
	"bufio"
	"cmp"
	"context"
	"flag"
	"fmt"
	"log"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/retry"
	"github.com/holdfast-go/holdfast/internal/callinfo"
	"github.com/holdfast-go/holdfast/internal/fixtures/proctest"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/internal/fixtures/tier"
)

var faultSeed = flag.Uint64("seed", 1, "the seed of TestRandomKillsAndPauses")

const (
	workerVariable = "FILELOCK_TEST_WORKER" // has a worker's seed and directory
	workerTTL      = 300 * time.Millisecond
)

// faultLocks has the limits with which the workers take each lock.
var faultLocks = map[string][]int{
	"exclusive": {driver.ExclusiveLimit},
	"readers":   {driver.ExclusiveLimit, driver.SharedLimit, driver.SharedLimit},
	"semaphore": {2},
}

// A claim is a time for which a worker was entitled to a lock, by the host's uptime.
type claim struct {
	name       string
	limit      int
	token      uint64
	start, end time.Duration
}

// TestRandomKillsAndPauses has processes in both modes compete for locks while they are killed and paused, and checks
// their claims afterwards. The seed decides the faults and the workers' choices, but not their timing.
func TestRandomKillsAndPauses(t *testing.T) {
	tier.Slow(t)
	faults := 60
	if tier.IsLong() {
		faults = 1500
	}
	t.Log("-seed", *faultSeed)
	random := rand.New(rand.NewPCG(*faultSeed, 0))
	dir := t.TempDir()
	var workers [6]*exec.Cmd
	for i := range workers {
		workers[i] = startWorker(t, dir, random.Uint64())
	}
	for range faults {
		retry.Sleep(t.Context(), time.Duration(random.N(100))*time.Millisecond)
		i := random.N(len(workers))
		if random.N(2) == 0 {
			stopWorker(t, workers[i])
			workers[i] = startWorker(t, dir, random.Uint64())
			continue
		}
		storetest.Must(t, proctest.Pause(workers[i].Process))
		retry.Sleep(t.Context(), time.Duration(random.Int64N(int64(3*workerTTL/2))))
		storetest.Must(t, proctest.Resume(workers[i].Process))
	}
	for _, worker := range workers {
		stopWorker(t, worker)
	}

	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	survivor := openDir(t, filepath.Join(dir, "locks"))
	claims := readClaims(t, dir)
	for name := range faultLocks {
		storetest.Must(t, survivor.Do(ctx, name, func(context.Context) error { return nil })) // no lock is stuck
		checkClaims(t, name, claims[name])
	}
}

func startWorker(t *testing.T, dir string, seed uint64) *exec.Cmd {
	t.Helper()
	program, err := os.Executable()
	storetest.Must(t, err)
	worker := exec.CommandContext(t.Context(), program)
	worker.Env = append(os.Environ(), fmt.Sprint(workerVariable, "=", seed, " ", dir))
	worker.Stderr = new(strings.Builder)
	output, err := worker.StdoutPipe()
	storetest.Must(t, err)
	storetest.Must(t, worker.Start())
	_, _ = bufio.NewReader(output).ReadString('\n') // stopWorker reports a worker that has failed
	return worker
}

func stopWorker(t *testing.T, worker *exec.Cmd) {
	t.Helper()
	_ = worker.Process.Kill()
	_ = worker.Wait()
	if failure := worker.Stderr.(*strings.Builder).String(); failure != "" {
		t.Errorf("a worker has failed: %s", failure)
	}
}

// runWorker takes locks until it is killed, and writes its claims to a file.
func runWorker(settings string) {
	seedText, dir, _ := strings.Cut(settings, " ")
	seed, _ := strconv.ParseUint(seedText, 10, 64)
	random := rand.New(rand.NewPCG(seed, 0))
	claims, err := os.Create(filepath.Join(dir, seedText+".claims"))
	if err != nil {
		log.Fatal(err)
	}
	ctx := callinfo.WithOpenOptions(context.Background(), callinfo.OpenOptions{OutliveProcess: random.N(2) == 0})
	fmt.Println("ready")
	for { // each Close removes the files that are unused
		s, err := newStore(ctx, filepath.Join(dir, "locks"), "")
		if err != nil {
			log.Fatal(err)
		}
		for range 1 + random.N(10) {
			if err := claimOnce(s, random, claims); err != nil && !driver.IsTemporary(err) {
				log.Fatal(err)
			}
		}
		_ = s.Close()
	}
}

// claimOnce takes a random lock in a random way. It records a claim before it works, and again when it has finished.
func claimOnce(s driver.Store, random *rand.Rand, claims *os.File) error {
	name := []string{"exclusive", "readers", "semaphore"}[random.N(len(faultLocks))]
	r := &driver.Request{
		Name: name, Owner: driver.NewOwner(), Limit: faultLocks[name][random.N(len(faultLocks[name]))], TTL: workerTTL,
		Wait: random.N(8) > 0, Detached: random.N(8) == 0,
	}
	work := time.Duration(random.N(3000)) * time.Microsecond
	ctx, cancel := context.WithTimeout(context.Background(), time.Duration(1+random.N(500))*time.Millisecond)
	defer cancel()
	h, err := s.Acquire(ctx, r)
	if err != nil {
		_ = s.Release(context.Background(), &driver.Hold{Request: *r}, 0)
		return err
	}
	defer s.Release(context.Background(), h, 0)

	start := uptime()
	deadline, killedEnd := time.Duration(driver.Never), start
	if !h.NoExpiry { // a killed holder's claim then lasts until its deadline
		deadline = start + h.Deadline(h.ValidFrom).Sub(driver.Now())
		killedEnd = deadline
	}
	fmt.Fprintln(claims, name, r.Limit, h.Token, int64(start), int64(killedEnd))
	retry.Sleep(context.Background(), work)
	_, err = fmt.Fprintln(claims, name, r.Limit, h.Token, int64(start), int64(min(uptime(), deadline)))
	return err
}

// readClaims returns the last record of each claim, by the name of its lock.
func readClaims(t *testing.T, dir string) map[string][]claim {
	t.Helper()
	paths, err := filepath.Glob(filepath.Join(dir, "*.claims"))
	storetest.Must(t, err)
	claims := map[string][]claim{}
	for _, path := range paths {
		text, err := os.ReadFile(path)
		storetest.Must(t, err)
		for line := range strings.Lines(string(text)) {
			var c claim
			if !strings.HasSuffix(line, "\n") { // the worker was killed while it wrote the line
				break
			}
			_, err := fmt.Sscan(line, &c.name, &c.limit, &c.token, &c.start, &c.end)
			storetest.Must(t, err)
			known := claims[c.name]
			if n := len(known); n > 0 && known[n-1].start == c.start && known[n-1].token == c.token {
				known = known[:n-1]
			}
			claims[c.name] = append(known, c)
		}
	}
	return claims
}

func checkClaims(t *testing.T, name string, claims []claim) {
	t.Helper()
	t.Logf("%s: %d grants", name, len(claims))
	if len(claims) < 10 {
		t.Errorf("%s had only %d grants", name, len(claims))
	}
	claims = slices.DeleteFunc(claims, func(c claim) bool { return c.end < c.start }) // expired before it was used
	slices.SortFunc(claims, func(a, b claim) int { return cmp.Compare(a.start, b.start) })
	var holders []claim
	var lastExclusive, highest uint64
	for _, c := range claims {
		holders = append(slices.DeleteFunc(holders, func(other claim) bool { return other.end <= c.start }), c)
		if driver.CountHolders(holders, func(c claim) int { return c.limit }) < len(holders) {
			t.Fatalf("%s had too many holders: %+v", name, holders)
		}
		if c.token <= lastExclusive || c.limit == driver.ExclusiveLimit && c.token <= highest {
			t.Fatalf("%s: %+v came after token %d", name, c, highest)
		}
		highest = max(highest, c.token)
		if c.limit == driver.ExclusiveLimit {
			lastExclusive = c.token
		}
	}
}
