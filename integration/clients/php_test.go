//go:build integration

package clients_test

import (
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/internal/fixtures/testserver"
	"github.com/holdfast-go/holdfast/internal/wire"
)

var php = register(&language{name: "php", build: buildPHPDriver})

func phpDir() string { return filepath.Join(buildDir, "clients", "php") }

func phpAutoloader() string { return filepath.Join(phpDir(), "vendor", "autoload.php") }

// phpInterpreter returns the PHP on the PATH, unless HOLDFAST_TEST_PHP names another version under .tools, as it does
// for "make test-runtimes".
func phpInterpreter() (string, error) {
	version := os.Getenv("HOLDFAST_TEST_PHP")
	if version == "" {
		return "php", nil
	}
	return testserver.Matrix.Tool(filepath.Join(version, "bin/php"))
}

func buildPHPDriver() ([]string, error) {
	if err := copyClient("php", buildDir); err != nil {
		return nil, err
	}
	program, err := phpInterpreter()
	if err != nil {
		return nil, err
	}
	// Warnings go to standard output, where they fail the test. Only Debian's own PHP finds its packages by default.
	argv := []string{
		program, "-d", "display_errors=1", "-d", "error_reporting=-1", "-d", "include_path=/usr/share/php",
		"testdata/php/driver.php", phpAutoloader(),
	}
	// Debian's packages stand in for require-dev, which "composer install" would resolve even with --no-dev.
	return argv, run(phpDir(), "env", "COMPOSER_DISABLE_NETWORK=1", "composer", "--no-interaction", "dump-autoload")
}

// TestPHP runs the PHPUnit tests, which include those for Laravel and Symfony.
func TestPHP(t *testing.T) {
	t.Parallel()
	_, err := php.build()
	must(t, err)
	var strict daemon // uses the embedded store, which has a minimum TTL
	must(t, strict.start("--data", filepath.Join(t.TempDir(), "data"), "--max-ttl", "1h"))
	t.Cleanup(strict.Close)
	report := filepath.Join(t.TempDir(), "report.xml")
	must(t, run(phpDir(), "env",
		"HOLDFAST_TEST_URL="+servers.first.url(),
		"HOLDFAST_TEST_SECURE_URL=holdfasts://"+servers.secure.Addr()+"?ca="+servers.ca.File("ca.crt"),
		"HOLDFAST_TEST_TOKEN="+accessToken,
		"HOLDFAST_TEST_STRICT_URL="+strict.url(),
		"HOLDFAST_TEST_STUB_URL="+startStub(t),
		"phpunit", "--log-junit", report))
	expectNoSkips(t, report)
}

// startFPM starts PHP-FPM with one worker, which outlives the scripts that it runs, and returns its address. Its
// environment has a prefix, which reaches the worker only if the pool's settings allow that.
func startFPM(t *testing.T, settings ...string) string {
	t.Helper()
	_, err := php.build()
	must(t, err)
	binaries, _ := filepath.Glob("/usr/sbin/php-fpm*")
	if len(binaries) == 0 {
		t.Fatal(testserver.All.Missing("php-fpm"))
	}
	account, err := user.Current()
	must(t, err)
	fpm, err := testserver.NewServer("fpm")
	must(t, err)
	t.Cleanup(func() {
		defer fpm.Close()
		_ = fpm.Terminate() // its worker would survive SIGKILL
		waitFor(t, "php-fpm to exit", fpm.Exited)
	})
	socket := filepath.Join(fpm.Dir, "socket")
	config := filepath.Join(fpm.Dir, "config")
	must(t, os.WriteFile(config, fmt.Appendf(nil, `[global]
daemonize = no
error_log = %s
[www]
user = %s
listen = %s
pm = static
pm.max_children = 1
%s`, fpm.Log, account.Username, socket, strings.Join(settings, "\n")), 0o600))
	fpm.Command = func() *exec.Cmd {
		cmd := exec.Command(binaries[0], "--allow-to-run-as-root", "--fpm-config", config)
		cmd.Env = append(os.Environ(), "HOLDFAST_PREFIX="+tokenPrefix)
		return cmd
	}
	fpm.Ready = func() bool {
		conn, err := net.Dial("unix", socket) // the file exists before the server listens
		return err == nil && conn.Close() == nil
	}
	must(t, fpm.Start())
	return socket
}

// phpEnding returns the command that runs ending.php for the scenario's lock, under PHP-FPM unless socket is empty.
func (s *scenario) phpEnding(socket, ending string, daemons ...string) *exec.Cmd {
	script := filepath.Join(checkout, "integration/clients/testdata/php/ending.php")
	cmd := exec.CommandContext(s.Context(), "cgi-fcgi", "-bind", "-connect", socket)
	if socket == "" {
		cmd = exec.CommandContext(s.Context(), "php", script)
	}
	cmd.Env = []string{
		"REQUEST_METHOD=GET", "SCRIPT_FILENAME=" + script, "AUTOLOAD=" + phpAutoloader(),
		"LOCK=" + s.name, "ENDING=" + ending, "DAEMONS=" + strings.Join(daemons, ","),
	}
	return cmd
}

func TestPHPScriptEndReleasesOpenBlocks(t *testing.T) {
	t.Parallel()
	fpm := startFPM(t)
	for _, test := range []struct{ ending, socket, output string }{
		{"exit", fpm, "exited"},
		{"disconnect", fpm, ""},
		{"time", fpm, "Maximum execution time"},
		{"memory", fpm, "Allowed memory size"},
		{"shutdown", fpm, "held"},
		{"fork", "", "held"}, // PHP-FPM cannot fork
	} {
		t.Run(test.ending, func(t *testing.T) {
			s := newScenario(t, php)
			cmd := s.phpEnding(test.socket, test.ending, servers.first.url())
			if test.ending == "disconnect" {
				must(t, cmd.Start())
				s.awaitContenders(1, 0)
				must(t, cmd.Process.Kill())
				_ = cmd.Wait()
				// The only worker serves the next request once it has finished this one.
				must(t, s.other("/next").phpEnding(fpm, "return", servers.first.url()).Run())
			} else if output, _ := cmd.CombinedOutput(); !strings.Contains(string(output), test.output) {
				t.Errorf("output = %q, want %q", output, test.output)
			}

			s.expectContenders(0, 0)
			s.equal("holders of the key", len(servers.second.inspect(t, "once/"+s.name).Holders), 0)
			s.other("/acquired").expectContenders(1, 0)
			if left := s.other("/job").holder().ExpiresIn.Duration(); left < 55*time.Minute {
				t.Errorf("the lock with a minimum hold time expires in %v, want about an hour", left)
			}
		})
	}
}

func TestPHPFPMPassesPrefixWithManualsSetting(t *testing.T) {
	t.Parallel()
	fpm := startFPM(t, readReadme(t, "php", "reference.md").firstBlock(t, "PHP-FPM"))
	s := newScenario(t, php)
	must(t, s.phpEnding(fpm, "return", servers.first.url()).Run())
	s.other("/acquired").prefixed().expectContenders(1, 0)
}

// Each request has a new client, which learns from APCu that the first daemon is hung.
func TestPHPRequestsAvoidHungDaemon(t *testing.T) {
	t.Parallel()
	fpm := startFPM(t)
	s := newScenario(t, php)
	var requests atomic.Int32
	hung := s.proxy(func(w http.ResponseWriter, r *http.Request, daemon http.Handler) {
		requests.Add(1)
		hang(w, r, daemon)
	})
	for i := range 3 {
		start := time.Now()
		output, err := s.other(fmt.Sprint("/", i)).phpEnding(fpm, "return", hung, servers.second.url()).CombinedOutput()
		if err != nil || !strings.Contains(string(output), "returned") {
			t.Fatalf("output = %q, error = %v", output, err)
		}
		t.Logf("request %d took %v", i, time.Since(start))
	}
	s.equal("requests to the hung daemon", requests.Load(), int32(1))
}

// CrowdAtConnectionLimit, which covers this for the helper process, needs threads.
func TestPHPPollsDaemonThatRefusesWaits(t *testing.T) {
	t.Parallel()
	s := newScenario(t, php)
	var refused atomic.Bool
	d := s.connect(s.proxy(onEvery("/v1/acquire", func(w http.ResponseWriter, r *http.Request, daemon http.Handler) {
		var request wire.AcquireRequest
		if readRequest(r, &request); request.Wait > 0 {
			refused.Store(true)
			respondWithProblem(http.StatusTooManyRequests)(w, r)
			return
		}
		daemon.ServeHTTP(w, r)
	})))
	_, release := s.rival(1)
	d.send("acquire", s.lock)
	waitFor(t, "a refused wait", refused.Load)
	release()
	d.expect(success)
}

func TestLaravelShop(t *testing.T) {
	t.Parallel()
	_, err := php.build()
	must(t, err)
	const example = "examples/laravel-shop"
	app := filepath.Join(t.TempDir(), "shop")
	must(t, os.CopyFS(app, os.DirFS(filepath.Join(checkout, example))))
	// Debian's Laravel stands in for "composer install".
	autoloader := fmt.Appendf(nil, "<?php require 'Illuminate/autoload.php'; require '%s';", phpAutoloader())
	must(t, os.MkdirAll(filepath.Join(app, "vendor"), 0o755))
	must(t, os.WriteFile(filepath.Join(app, "vendor", "autoload.php"), autoloader, 0o644))

	testShop(t, example, func(port int) *exec.Cmd {
		cmd := exec.Command("php", "-S", testserver.Addr(port), "public/index.php")
		cmd.Dir = app
		return cmd
	})
}

func TestPHPQuickStart(t *testing.T) {
	// The client has no dependencies, so Composer needs no registry.
	t.Setenv("COMPOSER_HOME", t.TempDir())
	must(t, run(t.TempDir(), "composer", "--no-interaction", "config", "--global", "repositories.packagist", "false"))
	var d daemon
	must(t, d.start("--store", strings.TrimPrefix(newFileStore(t), "HOLDFAST_STORE=")))
	t.Cleanup(d.Close)
	page := loadReadme(t, "php")
	page.text = strings.ReplaceAll(page.text, "127.0.0.1:4653", d.Addr())
	project := page.followQuickStart(t)
	t.Setenv("HOLDFAST_STORE", d.url())

	page.text += "\n## Check\n```php\necho count($locks->inspect('report')->holders), ' holders';\n```"
	page.saveExamples(t, "php", filepath.Join(project, "examples.php"), "Elect a leader", "Testing")
	output, err := exec.CommandContext(t.Context(), "php", filepath.Join(project, "examples.php")).CombinedOutput()
	const want = "shipping order 42\ncleaning up\nsending the report\npaid in attempt 1\npaid in attempt 1\n0 holders"
	if err != nil || !strings.HasSuffix(string(output), want) {
		t.Errorf("the examples ended with %v and the output %q, want %q at its end", err, output, want)
	}

	must(t, os.WriteFile(filepath.Join(project, "ImportTest.php"), []byte(page.firstBlock(t, "Testing")), 0o644))
	must(t, run(project, "phpunit", "--bootstrap", "vendor/autoload.php", "ImportTest.php"))
}

func TestPHPFormat(t *testing.T) {
	t.Parallel()
	must(t, run(checkout, "phpcs", "--standard=PSR12", "clients/php/config", "clients/php/src", "clients/php/tests",
		"integration/clients/testdata/php", "integration/clients/testdata/recipes/php",
		"--ignore=vendor/,bootstrap/cache/", "examples/laravel-shop"))
}
