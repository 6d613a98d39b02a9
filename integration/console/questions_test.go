//go:build integration

package console_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"html"
	"io"
	"log/slog"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/redistest"
	"github.com/holdfast-go/holdfast/jobs"
	"github.com/holdfast-go/holdfast/server"
	"github.com/holdfast-go/holdfast/store/anystore"
)

// TestOperatorQuestions stages an incident for each question that an operator asks, and then expects the answer from
// the consoles, the CLI and the event log.
func TestOperatorQuestions(t *testing.T) {
	t.Parallel()
	cli := filepath.Join(t.TempDir(), "holdfast")
	build := exec.Command("go", "build", "-ldflags=-s -w", "-o", cli, "github.com/holdfast-go/holdfast/cmd/holdfast")
	output, err := build.CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %s", err, output)
	}

	t.Run("three replicas", func(t *testing.T) {
		s := newSite(t, cli, 3, false)
		s.startDaemons(t)
		s.ask(t, s.stage(t))
	})
	t.Run("after a restart", func(t *testing.T) {
		s := newSite(t, cli, 3, false)
		s.startDaemons(t)
		checks := s.stage(t)
		for _, d := range s.daemons {
			d.Kill()
		}
		s.startDaemons(t)
		s.ask(t, checks)
	})
	t.Run("library directly on Redis", func(t *testing.T) {
		s := newSite(t, cli, 1, true)
		checks := s.stage(t)
		s.startDaemons(t) // only as a console, which has seen none of it happen
		s.ask(t, checks)
	})
}

// questions maps each question to a function that stages it and returns the check of its answer.
var questions = map[string]func(*site, *testing.T) func(*testing.T){
	"a job is stuck and others wait for it": (*site).stageStuckHolder,
	"a cron job is stuck":                   (*site).stageHungJob,
	"two services are deadlocked":           (*site).stageDeadlock,
	"a lock is hot":                         (*site).stageHotLock,
	"a cron job stopped running":            (*site).stageStoppedJob,
	"who held the lock":                     (*site).stageSuccessiveHolders,
	"who broke it":                          (*site).stageBreak,
}

// stage sets up all incidents at once, along with a healthy election that must not raise an alarm.
func (s *site) stage(t *testing.T) map[string]func(*testing.T) {
	t.Helper()
	election := "shop/" + holdfast.LeaderPrefix + "scheduler"
	acquire(t, s.program(t, "jobs-1/scheduler"), election)
	enqueue(t, s.program(t, "jobs-2/scheduler"), election)
	checks := map[string]func(*testing.T){}
	for question, stage := range questions {
		checks[question] = stage(s, t)
	}
	return checks
}

func (s *site) ask(t *testing.T, checks map[string]func(*testing.T)) {
	t.Helper()
	for question, check := range checks {
		t.Run(question, check)
	}
	s.awaitPage(t, "/", `1 lock and 2 jobs need attention.* shop/leader/scheduler ?election .* 1 on standby`)
}

func (s *site) stageStuckHolder(t *testing.T) func(*testing.T) {
	t.Helper()
	acquire(t, s.program(t, "wh-2/stock-sync"), "stock/771")
	enqueue(t, s.program(t, "web-1/checkout"), "stock/771")
	enqueue(t, s.program(t, "web-2/checkout"), "stock/771")
	return func(t *testing.T) {
		t.Helper()
		s.awaitPage(t, "/", `stock/771 ?2 clients waiting, the longest for [^:]+: `+
			`(web-1/checkout, web-2/checkout|web-2/checkout, web-1/checkout)\. Held by wh-2/stock-sync`)
		s.awaitCLI(t, `(?s)wh-2/stock-sync.*web-\d/checkout.*web-\d/checkout`, "show", "stock/771")
	}
}

// jobSchedule makes a job hung or overdue within seconds.
var jobSchedule = jobs.Schedule{HoldAtLeast: time.Millisecond, Expect: 2 * time.Second}

func (s *site) stageHungJob(t *testing.T) func(*testing.T) {
	t.Helper()
	started := make(chan error, 2)
	hang := func(ctx context.Context) error {
		started <- nil
		<-ctx.Done()
		return nil
	}
	registry := jobs.New(s.program(t, "jobs-1/invoices"), nil)
	go func() {
		_, err := registry.Do(t.Context(), "invoices", hang, jobSchedule)
		started <- err
	}()
	storetest.Must(t, <-started)
	result, err := jobs.New(s.program(t, "jobs-2/invoices"), nil).Do(t.Context(), "invoices", hang, jobSchedule)
	if result.Skipped != jobs.Held {
		t.Fatalf("the run on another host = %+v, %v; want a skip", result, err)
	}
	awaitRun(t, registry, "invoices", jobs.InProgress)
	return func(t *testing.T) {
		t.Helper()
		s.awaitPage(t, "/", `invoices ?Hung: jobs-1/invoices has been running it`)
		s.awaitPage(t, "/overview", `overdue\? Yes: 2 of 2 .*invoices ?Hung: jobs-1/invoices`)
		s.awaitCLI(t, `invoices +hung .*jobs-1/invoices`, "jobs")
	}
}

func (s *site) stageStoppedJob(t *testing.T) func(*testing.T) {
	t.Helper()
	registry := jobs.New(s.program(t, "jobs-3/backup"), nil)
	_, err := registry.Do(t.Context(), "backup", func(context.Context) error { return nil }, jobSchedule)
	storetest.Must(t, err)
	awaitRun(t, registry, "backup", jobs.Succeeded)
	return func(t *testing.T) {
		t.Helper()
		s.awaitPage(t, "/", `backup ?Overdue: it last started .* ago, but is expected every 2`)
		s.awaitCLI(t, `backup +overdue .*jobs-3/backup`, "jobs")
	}
}

// awaitRun waits for a job's record, which is written in the background.
func awaitRun(t *testing.T, registry *jobs.Registry, name string, outcome jobs.Outcome) {
	t.Helper()
	storetest.WaitFor(t, "the record of "+name, func() bool {
		job, err := registry.Get(t.Context(), name)
		return err == nil && job.Runs[0].Outcome == outcome
	})
}

func (s *site) stageDeadlock(t *testing.T) func(*testing.T) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context()) // a deadline would keep the waits out of detection
	defer cancel()
	defer time.AfterFunc(testserver.WaitTimeout, cancel).Stop()
	var holding sync.WaitGroup
	holding.Add(2)
	results := make(chan error, 2)
	transfer := func(locks *holdfast.Client, from, to string) {
		err := locks.Do(ctx, from, func(ctx context.Context) error {
			holding.Done()
			holding.Wait()
			return locks.Do(ctx, to, func(context.Context) error { return nil })
		})
		results <- errors.Join(err, locks.Close()) // which waits for the deadlock to be recorded
	}
	go transfer(s.program(t, "web-1/billing"), "accounts/a", "accounts/b")
	go transfer(s.program(t, "web-2/refunds"), "accounts/b", "accounts/a")
	errs := []error{<-results, <-results}
	if !slices.Contains(errs, nil) || !errors.Is(errors.Join(errs...), holdfast.ErrDeadlock) {
		t.Fatalf("the transfers returned %v, want one success and one ErrDeadlock", errs)
	}
	return func(t *testing.T) {
		t.Helper()
		a := `accounts/a \(held by web-1/billing\)`
		b := `accounts/b \(held by web-2/refunds\)`
		entry := fmt.Sprintf(`(web-2/refunds|web-1/billing) stopped waiting to break a deadlock over (%s, %s|%[2]s, %[1]s)`,
			a, b)
		for _, path := range []string{"/", "/overview", "/lock?name=accounts/a", "/lock?name=accounts/b"} {
			s.awaitPage(t, path, entry)
		}
	}
}

func (s *site) stageHotLock(t *testing.T) func(*testing.T) {
	t.Helper()
	const (
		goroutines = 100
		holdTime   = 10 * time.Millisecond
	)
	var waiting sync.WaitGroup
	waiting.Add(goroutines)
	locks := s.programWithHook(t, "web-3/cart", func(e holdfast.Event) {
		if e.Type == holdfast.EventWaiting {
			waiting.Done()
		}
	})
	var waited atomic.Int64
	var wg sync.WaitGroup
	for range goroutines {
		wg.Go(func() {
			start := time.Now()
			err := locks.Do(t.Context(), "counter", func(context.Context) error {
				waited.Add(int64(time.Since(start)))
				waiting.Wait()
				testserver.Sleep(holdTime)
				return nil
			})
			if err != nil {
				t.Error(err)
			}
		})
	}
	wg.Wait()
	// The store saw one waiter at most, but each goroutine waited for all that came before it.
	atLeast := (holdTime * goroutines * (goroutines - 1) / 2).Seconds()
	atMost := time.Duration(waited.Load()).Seconds()
	return func(t *testing.T) {
		t.Helper()
		hot := askGuide(t, whichIsHot, s.programLogs, "")[0]
		if hot.Lock != "counter" || hot.Grants != goroutines || hot.WaitedS < 0.99*atLeast || hot.WaitedS > atMost {
			t.Errorf("the hottest lock is %+v, want counter with %d grants and %v to %v s", hot, goroutines, atLeast, atMost)
		}
	}
}

func (s *site) stageSuccessiveHolders(t *testing.T) func(*testing.T) {
	t.Helper()
	// now returns a time that differs from those of the grants and releases around it.
	now := func() string {
		testserver.Sleep(time.Millisecond)
		defer testserver.Sleep(time.Millisecond)
		return time.Now().UTC().Format(eventTimeLayout)
	}
	holderAt := map[string]string{}
	for i := range 5 {
		label := fmt.Sprintf("web-%d/orders", i)
		release := s.hold(t, label, "orders/42")
		holderAt[now()] = label
		release()
		holderAt[now()] = ""
	}
	return func(t *testing.T) {
		t.Helper()
		for at, label := range holderAt {
			var want []answer
			if label != "" {
				want = []answer{{Holder: label, Caller: s.pick("", "shop"), Ended: "released"}}
			}
			got := askGuide(t, whoHeldIt, s.pick(s.programLogs, s.daemonLogs), at)
			for i := range got {
				got[i].Until = ""
			}
			if !slices.Equal(got, want) {
				t.Errorf("holders at %s = %+v, want %+v", at, got, want)
			}
		}
	}
}

func (s *site) stageBreak(t *testing.T) func(*testing.T) {
	t.Helper()
	lease := acquire(t, s.program(t, "ci-1/deploy"), "deploy")
	output, err := s.runCLI("break", "deploy", "--token", fmt.Sprint(lease.Token()), "--reason", "runner is gone")
	if err != nil || strings.Contains(output, "audit") {
		t.Fatalf("break: %v: %s", err, output)
	}
	return func(t *testing.T) {
		t.Helper()
		by := s.pick(`\S+@\S+`, "mia")
		shown := by + s.pick(` \(direct\)`, "")
		s.awaitPage(t, "/lock?name=deploy", `ci-1/deploy was removed by `+shown+`: “runner is gone”`)
		s.awaitPage(t, "/log", shown+` removed ci-1/deploy.* deploy runner is gone`)
		got := askGuide(t, whoBrokeIt, s.pick(s.programLogs, s.daemonLogs), "")
		if len(got) != 1 || got[0].Holder != "ci-1/deploy" || got[0].Reason != "runner is gone" ||
			!regexp.MustCompile("^"+by+"$").MatchString(got[0].By) {
			t.Errorf("forced releases = %+v, want one by %s", got, by)
		}
	}
}

// A site is a Redis server with daemons, programs and their logs.
type site struct {
	direct    bool // programs and the CLI bypass the daemons
	cli       string
	redis     *redistest.Server
	addresses []string
	daemons   []*testserver.Process
	tokenFile string
	secrets   map[string]string // by name
	calls     int               // spreads the programs and requests over the daemons

	programLogs, daemonLogs string // directories
}

// newSite also makes the test parallel.
func newSite(t *testing.T, cli string, replicas int, direct bool) *site {
	t.Helper()
	t.Parallel()
	redis, err := redistest.Start()
	storetest.Must(t, err)
	t.Cleanup(redis.Close)
	s := &site{
		direct: direct, cli: cli, redis: redis, secrets: map[string]string{},
		tokenFile: filepath.Join(t.TempDir(), "tokens"), programLogs: t.TempDir(), daemonLogs: t.TempDir(),
	}
	for range replicas {
		s.addresses = append(s.addresses, testserver.Addr(testserver.FreePort()))
	}
	var lines string
	for name, role := range map[string]server.Role{"mia": server.RoleAdmin, "shop": server.RoleUser} {
		secret, line, err := server.NewAccessToken(name, role, "")
		storetest.Must(t, err)
		s.secrets[name] = secret
		lines += line + "\n"
	}
	storetest.Must(t, os.WriteFile(s.tokenFile, []byte(lines), 0o600))
	// Registered first, so that the programs can still release their locks when the test ends.
	t.Cleanup(func() {
		for _, d := range s.daemons {
			d.Kill()
		}
	})
	return s
}

// pick returns the value that applies to the site.
func (s *site) pick(direct, throughDaemon string) string {
	if s.direct {
		return direct
	}
	return throughDaemon
}

func (s *site) startDaemons(t *testing.T) {
	t.Helper()
	for _, address := range s.addresses {
		d := &testserver.Process{Log: filepath.Join(s.daemonLogs, fmt.Sprint(len(s.daemons), ".log"))}
		storetest.Must(t, d.Start(exec.Command(daemonPath, "--store", s.redis.URL(), "--listen", address,
			"--tokens", s.tokenFile, "--long-wait", "2s", "--log-events", "--log-format", "json")))
		s.daemons = append(s.daemons, d)
		storetest.Must(t, d.WaitReady(func() bool {
			return exec.Command("curl", "-sf", "http://"+address+"/healthz").Run() == nil
		}))
	}
}

func (s *site) nextAddress() string {
	s.calls++
	return s.addresses[s.calls%len(s.addresses)]
}

func (s *site) storeURL(user string) string {
	return s.pick(s.redis.URL(), "holdfast://:"+s.secrets[user]+"@"+s.nextAddress())
}

func (s *site) program(t *testing.T, label string) *holdfast.Client {
	t.Helper()
	return s.programWithHook(t, label, nil)
}

func (s *site) programWithHook(t *testing.T, label string, onEvent func(holdfast.Event)) *holdfast.Client {
	t.Helper()
	log, err := os.CreateTemp(s.programLogs, "*.log")
	storetest.Must(t, err)
	t.Cleanup(func() { _ = log.Close() })
	locks, err := anystore.Open(t.Context(), s.storeURL("shop"), &holdfast.Options{
		Label: label, Logger: slog.New(slog.NewJSONHandler(log, nil)), OnEvent: onEvent,
		TTL: 5 * time.Minute, // outlasts a restart on a busy machine
	})
	storetest.Must(t, err)
	t.Cleanup(func() { _ = locks.Close() })
	return locks
}

// hold acquires a lock with the library, or with the HTTP API so that different replicas grant and release it.
func (s *site) hold(t *testing.T, label, name string) (release func()) {
	t.Helper()
	if s.direct {
		lease := acquire(t, s.program(t, label), name)
		return func() { storetest.Must(t, lease.Release()) }
	}
	var lease struct {
		ID string `json:"id"`
	}
	granted := s.post(t, "/v1/acquire", map[string]any{"name": name, "label": label, "wait_ms": 60_000})
	storetest.Must(t, json.Unmarshal(granted, &lease))
	return func() { s.post(t, "/v1/release", lease) }
}

func (s *site) post(t *testing.T, path string, body any) []byte {
	t.Helper()
	data, err := json.Marshal(body)
	storetest.Must(t, err)
	target := "http://" + s.nextAddress() + path
	r, err := http.NewRequestWithContext(t.Context(), http.MethodPost, target, bytes.NewReader(data))
	storetest.Must(t, err)
	r.Header.Set("Authorization", "Bearer "+s.secrets["shop"])
	r.Header.Set("Content-Type", "application/json")
	response, err := http.DefaultClient.Do(r)
	storetest.Must(t, err)
	defer response.Body.Close()
	data, err = io.ReadAll(response.Body)
	if err != nil || response.StatusCode >= http.StatusMultipleChoices {
		t.Fatalf("%s: %s, %v: %s", path, response.Status, err, data)
	}
	return data
}

func (s *site) runCLI(args ...string) (string, error) {
	cmd := exec.Command(s.cli, args...)
	cmd.Env = append(os.Environ(),
		"HOLDFAST_STORE="+s.storeURL("mia"), "HOLDFAST_EVENT_LOG="+filepath.Join(s.programLogs, "cli.log"))
	output, err := cmd.CombinedOutput()
	return string(output), err
}

// awaitCLI waits until the output of a command matches a regular expression.
func (s *site) awaitCLI(t *testing.T, pattern string, args ...string) {
	t.Helper()
	awaitMatch(t, pattern, func() string {
		output, _ := s.runCLI(args...) // the exit code may report the problem too
		return output
	})
}

var (
	blockTags = regexp.MustCompile(`</?(p|td|tr|h\d|li|div|dd|dt|section)\b[^>]*>`)
	allTags   = regexp.MustCompile(`<[^>]*>`)
)

// awaitPage waits until the text of a page matches a regular expression on every replica.
func (s *site) awaitPage(t *testing.T, path, pattern string) {
	t.Helper()
	for _, address := range s.addresses {
		jar, err := cookiejar.New(nil)
		storetest.Must(t, err)
		client := &http.Client{Jar: jar}
		response, err := client.PostForm("http://"+address+"/signin", url.Values{"token": {s.secrets["mia"]}})
		storetest.Must(t, err)
		_ = response.Body.Close()
		awaitMatch(t, pattern, func() string { return pageText(t, client, "http://"+address+path) })
	}
}

func pageText(t *testing.T, client *http.Client, page string) string {
	t.Helper()
	response, err := client.Get(page)
	storetest.Must(t, err)
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	storetest.Must(t, err)
	text := allTags.ReplaceAllString(blockTags.ReplaceAllString(string(body), " "), "")
	return strings.Join(strings.Fields(html.UnescapeString(text)), " ")
}

func awaitMatch(t *testing.T, pattern string, read func() string) {
	t.Helper()
	deadline := time.Now().Add(testserver.WaitTimeout)
	for {
		text := read()
		if regexp.MustCompile(pattern).MatchString(text) {
			return
		}
		if time.Now().After(deadline) {
			t.Fatalf("no match for %q in: %s", pattern, text)
		}
		testserver.Sleep(250 * time.Millisecond)
	}
}
