//go:build integration

package clients_test

// These tests use the file store, and so need no server.

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/internal/fixtures/testserver"
	"github.com/holdfast-go/holdfast/internal/fixtures/tier"
)

// useFiles replaces the shared Redis with a directory until the test ends. The test must not be parallel.
func useFiles(t *testing.T) {
	t.Helper()
	previous := servers
	t.Cleanup(func() { servers = previous })
	servers.storeURL = "file://" + t.TempDir() + "?accept=lost-results"
	servers.first = *startDaemon(t, servers.storeURL)
	servers.second = *startDaemon(t, servers.storeURL)
}

// needRedis names the scenarios that disturb Redis, or start a daemon on it.
var needRedis = []string{
	"DamagedSettings", "SettingsWithWindowsLineEndings", "Outage", "Address", "Prefix", "SameSettingsSameLocks",
	"ExplicitSettingsWin", "ListingHasOnlyOwnNames", "BareURLIsSafeOrRefused", "KnownLossesReachTheDaemon",
	"AccessTokenAndTLS", "StoreErrorsNameTheRemedy", "HelperStartsDuringOutage", "TimeoutShortensOutage",
	"OnceEndsDuringOutageAfterClose",
}

// fileScenarios run in the helper languages, on files only.
var fileScenarios = []scenarioRow{
	{name: "KilledHelperKeepsLockUntilDeadline", run: killedHelperKeepsLockUntilDeadline},
	{name: "FrozenHolderLosesItsLock", run: frozenHolderLosesItsLock},
	{name: "CrashedHolderLosesItsLock", run: crashedHolderLosesItsLock},
	{name: "HelperDeathLosesLeases", run: helperDeathLosesLeases},
	{name: "HelperDeathFailsRunsAtWork", run: helperDeathFailsRunsAtWork},
}

// The helper languages open the directory themselves, beside the daemons through which the scenarios watch and compete.
// PHP uses those daemons.
func TestScenariosOnFiles(t *testing.T) {
	useFiles(t)
	langs := []*language{php}
	for _, lang := range helperLanguages() {
		if lang != asyncio || tier.IsLong() {
			direct := *lang
			direct.connectsToStore = true
			langs = append(langs, &direct)
		}
	}
	runTables(t, concurrency, langs, func(lang *language) []scenarioRow {
		rows := slices.Clone(apiScenarios)
		if !lang.isPHP() {
			rows = slices.Concat(fileScenarios, rows)
		}
		if lang.name == oneHelperLanguage().name {
			rows = append(rows, bindingScenarios...)
		}
		return slices.DeleteFunc(rows, func(row scenarioRow) bool { return slices.Contains(needRedis, row.name) })
	})
}

// The kernel frees a dead helper's file locks at once, while its application may still be working.
func killedHelperKeepsLockUntilDeadline(s *scenario) {
	app, next := s.startOpenApp(sharedStoreURL()), s.startOpenApp(sharedStoreURL())
	token := app.enter("acquire", s.lock, withShortTTL)
	next.send("acquire", s.lock)
	s.awaitContenders(1, 1)

	asked := time.Now()
	remaining := time.Duration(app.call(success, "remaining").RemainingMS * float64(time.Millisecond))
	app.killHelper()
	granted := next.expect(success)
	if early := time.Until(asked.Add(remaining)); remaining <= 0 || early > 0 {
		s.Errorf("the next holder came %v before the end of a lease that had %v left", early, remaining)
	}
	if granted.Token <= token {
		s.Errorf("token = %d, want more than %d", granted.Token, token)
	}
}

func TestFilesUnderGunicorn(t *testing.T) {
	t.Parallel()
	testWorkers(t, func(testdata, port string) []string {
		argv, err := pythonCommand("-m", "gunicorn", "counter:app", "--pythonpath="+testdata, "--bind=127.0.0.1:"+port,
			"--preload", "--workers=4", "--no-control-socket",
			"--max-requests=40") // workers come and go, and their helper processes with them
		must(t, err)
		return argv
	})
}

func TestFilesInNodeCluster(t *testing.T) {
	t.Parallel()
	_, err := node.build()
	must(t, err)
	testWorkers(t, func(testdata, port string) []string {
		return []string{"node", filepath.Join(testdata, "counter.mjs"), filepath.Join(nodeDir(), "dist"), port}
	})
}

// testWorkers starts a server with several worker processes from testdata/workers, and sends it concurrent requests.
func testWorkers(t *testing.T, commandLine func(testdata, port string) []string) {
	t.Helper()
	server, err := testserver.NewServer("workers")
	must(t, err)
	t.Cleanup(func() {
		defer server.Close()
		if t.Failed() {
			t.Log(outputOf(server))
		}
		_ = server.Terminate() // the workers of gunicorn would survive SIGKILL
		waitFor(t, "the server to exit", server.Exited)
	})
	counter := filepath.Join(server.Dir, "counter")
	must(t, os.WriteFile(counter, []byte("0"), 0o600))
	server.Command = func() *exec.Cmd {
		argv := commandLine(filepath.Join(checkout, "integration/clients/testdata/workers"), strconv.Itoa(server.Port))
		cmd := exec.Command(argv[0], argv[1:]...)
		cmd.Dir = server.Dir
		cmd.Env = append(os.Environ(), pathWithDaemon(), "HOLDFAST_STORE=file://"+server.Dir+"/locks?accept=lost-results")
		return cmd
	}
	server.Ready = func() bool {
		conn, err := net.Dial("tcp", server.Addr())
		return err == nil && conn.Close() == nil
	}
	must(t, server.Start())

	const callers, requestsEach = 8, 40
	var mu sync.Mutex
	workers, firsts := map[string]bool{}, map[string]bool{}
	var wg sync.WaitGroup
	for range callers {
		wg.Go(func() {
			for range requestsEach {
				worker, first, err := askWorker(server.Addr())
				if err != nil {
					t.Error(err)
					return
				}
				mu.Lock()
				workers[worker], firsts[first] = true, true
				mu.Unlock()
			}
		})
	}
	wg.Wait()

	count, err := os.ReadFile(counter)
	must(t, err)
	if want := strconv.Itoa(callers * requestsEach); string(count) != want {
		t.Errorf("the counter is %s, want %s", count, want)
	}
	if len(workers) < 2 || len(firsts) != 1 {
		t.Errorf("workers %v got the results %v from once, want several workers and one result", workers, firsts)
	}
}

// askWorker returns the process IDs of the worker that has answered, and of the one whose result once has stored. It
// uses a new connection, which any worker may accept.
func askWorker(addr string) (worker, first string, _ error) {
	client := http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: testserver.WaitTimeout}
	response, err := client.Get("http://" + addr)
	if err != nil {
		return "", "", err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err == nil && response.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s: %s", response.Status, body)
	}
	worker, first, _ = strings.Cut(string(body), " ")
	return worker, first, err
}
