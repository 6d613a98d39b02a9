//go:build integration

package clients_test

import (
	"encoding/json"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/holdfast-go/holdfast/internal/fixtures/testserver"
)

// These tests run the recipes in docs/guides/consumers.md. The programs around them, in testdata/recipes/consumers,
// take the kind of handler, "shipping" or "email", and an event's ID. The work of each calls the service of that name.

// consumerPrograms prepare one language's program, and return its command line.
var consumerPrograms = map[string]func(*testing.T, *recipeApp) []string{
	"Go": func(t *testing.T, a *recipeApp) []string {
		// The overlay adds the recipe to a package in this module, without writing into the checkout.
		const source = "testdata/recipes/consumers"
		overlay, err := json.Marshal(fields{"Replace": fields{source + "/handlers.go": a.dir + "/handlers.go"}})
		must(t, err)
		must(t, os.WriteFile(a.dir+"/overlay.json", overlay, 0o644))
		must(t, run(".", "go", "build", "-overlay="+a.dir+"/overlay.json", "-o", a.dir+"/consumer", "./"+source))
		return []string{a.dir + "/consumer"}
	},
	"Python": func(t *testing.T, _ *recipeApp) []string {
		argv, err := pythonCommand("main.py")
		must(t, err)
		return argv
	},
	"Node.js": func(t *testing.T, a *recipeApp) []string {
		linkNodeModules(t, a.dir)
		return []string{"node", "main.mjs"}
	},
	"Java": func(t *testing.T, a *recipeApp) []string {
		driver, err := java.build()
		must(t, err)
		classPath := driver[slices.Index(driver, "-cp")+1] + ":/usr/share/java/postgresql.jar:."
		must(t, run(a.dir, "env", "JAVA_TOOL_OPTIONS="+jvmFlags, "javac", "-cp", classPath, "Main.java", "Handlers.java"))
		return append(strings.Fields("java "+jvmFlags), "-cp", classPath, "Main")
	},
	"PHP": func(t *testing.T, a *recipeApp) []string {
		_, err := php.build()
		must(t, err)
		a.env = append(a.env, "AUTOLOAD="+phpAutoloader(), "HOLDFAST_STORE=holdfast://"+a.daemon.Addr())
		return []string{"php", "main.php"}
	},
}

type consumerApp struct {
	*recipeApp
	argv []string
}

func newConsumerApp(t *testing.T, language string) *consumerApp {
	t.Helper()
	httpAppStartup.Lock()
	defer httpAppStartup.Unlock()
	text, err := os.ReadFile(filepath.Join(checkout, "docs/guides/consumers.md"))
	must(t, err)
	guide := readme{"../docs/guides/consumers.md", string(text)}
	a := newRecipeApp(t, t.TempDir())
	saveRecipes(t, "consumers", guide.sections(t, language), a.dir, map[string]string{"go": "handlers.go"})
	table := codeBlock.FindStringSubmatch(guide.sections(t, "How the handlers work"))[3]
	_, err = a.db.Exec(t.Context(), table+"CREATE TABLE shipments (event text)")
	must(t, err)
	return &consumerApp{a, consumerPrograms[language](t, a)}
}

func TestConsumerRecipes(t *testing.T) {
	t.Parallel()
	// Each spends most of its time waiting for a crashed consumer's TTL, so they share this test's slot.
	var wg sync.WaitGroup
	for language := range consumerPrograms {
		wg.Go(func() {
			t.Run(language, func(t *testing.T) {
				a := newConsumerApp(t, language)
				t.Run("MissingID", a.missingID)
				t.Run("UniqueColumn", a.uniqueColumn)
				t.Run("Once", a.once)
			})
		})
	}
	wg.Go(func() { t.Run("RabbitMQ", testRabbitMQ) })
	wg.Wait()
}

// deliver starts a process that handles one delivery of the event "7".
func (a *consumerApp) deliver(t *testing.T, kind string) *testserver.Server {
	t.Helper()
	return a.start(t, 1, append(slices.Clip(a.argv), kind, "7")...)[0]
}

func wantAcknowledged(t *testing.T, consumer *testserver.Server, want bool) {
	t.Helper()
	waitFor(t, "a consumer to exit", consumer.Exited)
	if got := strings.Contains(outputOf(consumer), "acknowledged\n"); got != want {
		t.Fatalf("acknowledged = %t, want %t", got, want)
	}
}

// survivesCrash has one delivery fail, and another crash while a duplicate waits. That must then take over.
func (a *consumerApp) survivesCrash(t *testing.T, kind string, hasWaiter func() bool) {
	failed := a.deliver(t, kind)
	a.awaitCall(t, kind, 1).result <- ""
	wantAcknowledged(t, failed, false)

	crashed := a.deliver(t, kind)
	a.awaitCall(t, kind, 2)
	duplicate := a.deliver(t, kind)
	waitFor(t, "the duplicate to wait", hasWaiter)
	a.wantCalls(t, kind, 2)
	crashed.Kill()
	a.awaitCall(t, kind, 3).result <- "done"
	wantAcknowledged(t, duplicate, true)

	wantAcknowledged(t, a.deliver(t, kind), true)
	a.wantCalls(t, kind, 3)
}

func (a *consumerApp) missingID(t *testing.T) {
	for _, kind := range []string{"shipping", "email"} {
		consumer := a.start(t, 1, append(slices.Clip(a.argv), kind, "")...)[0]
		wantAcknowledged(t, consumer, false)
		if output := outputOf(consumer); !strings.Contains(output, "the event has no ID") {
			t.Errorf("the %s handler did not refuse the event: %s", kind, output)
		}
		a.wantCalls(t, kind, 0)
	}
}

func (a *consumerApp) uniqueColumn(t *testing.T) {
	a.survivesCrash(t, "shipping", func() (waits bool) {
		must(t, a.db.QueryRow(t.Context(), "SELECT count(*) > 0 FROM pg_locks WHERE NOT granted").Scan(&waits))
		return waits
	})
	a.wantNumber(t, 1, "SELECT count(*) FROM shipments WHERE event = '7'")
	a.wantNumber(t, 1, "SELECT count(*) FROM processed_messages WHERE id = 'shipping/7'")
}

func (a *consumerApp) once(t *testing.T) {
	a.survivesCrash(t, "email", func() bool { return len(a.daemon.inspect(t, "once/email/7").Waiters) > 0 })
	for _, call := range a.callsOf("email") {
		if key := call.query.Get("key"); key != "email/7" {
			t.Errorf("the other service got the key %q, want the same in each attempt", key)
		}
	}
}

// testRabbitMQ gives two consumers 300 events, of which every tenth is published twice. A message is dead-lettered
// after its third delivery.
func testRabbitMQ(t *testing.T) {
	const events = 300
	a := newConsumerApp(t, "Python")
	a.startRabbitMQ(t)
	consume := func(t *testing.T, kind string, calls int, crashAt ...int) {
		a.runPython(t, "queues.py", kind, strconv.Itoa(events))
		command := append(slices.Clip(a.argv), kind)
		consumers := a.start(t, 2, command...)
		for n := 1; n <= calls; n++ {
			call := a.awaitCall(t, kind, n)
			if !slices.Contains(crashAt, n) {
				call.result <- "done"
				continue
			}
			i := slices.IndexFunc(consumers, func(c *testserver.Server) bool { return strconv.Itoa(c.Port) == call.port })
			consumers[i].Kill()
			consumers[i] = a.start(t, 1, command...)[0]
		}
		a.runPython(t, "queues.py", kind)
		a.wantCalls(t, kind, calls)
	}

	t.Run("UniqueColumn", func(t *testing.T) {
		consume(t, "shipping", events, 1, 6, 100, 101, 250) // each just after its commit
		a.wantNumber(t, events, "SELECT count(*) FROM shipments")
		a.wantNumber(t, events, "SELECT count(DISTINCT event) FROM shipments")
	})
	t.Run("Once", func(t *testing.T) {
		consume(t, "email", events+1, 100) // the interrupted call is repeated, with the same key
		keys := map[string]bool{}
		for _, call := range a.callsOf("email") {
			keys[call.query.Get("key")] = true
		}
		if len(keys) != events {
			t.Errorf("the other service got %d different keys, want %d", len(keys), events)
		}
	})
}

func (a *consumerApp) runPython(t *testing.T, args ...string) {
	t.Helper()
	argv, err := pythonCommand(args...)
	must(t, err)
	must(t, run(a.dir, slices.Concat([]string{"env"}, a.env, argv)...))
}

// startRabbitMQ starts a broker on loopback, and sets AMQP_URL. It has its own name server, because Erlang would
// otherwise start one that outlives the test.
func (a *consumerApp) startRabbitMQ(t *testing.T) {
	t.Helper()
	httpAppStartup.Lock()
	defer httpAppStartup.Unlock()
	await := func(server *testserver.Server) {
		// The broker needs about 8 seconds of CPU time to start, and shares two cores with other tests.
		must(t, server.WaitReadyWithin(3*testserver.WaitTimeout, func() bool {
			conn, err := net.Dial("tcp", server.Addr())
			return err == nil && conn.Close() == nil
		}))
	}
	names := a.start(t, 1, "epmd", "-address", "127.0.0.1", "-port", "$PORT")[0]
	await(names)
	home := t.TempDir()
	broker := a.start(t, 1, "env", "HOME="+home, "ERL_EPMD_PORT="+strconv.Itoa(names.Port),
		"RABBITMQ_NODENAME=rabbit@localhost", "RABBITMQ_NODE_IP_ADDRESS=127.0.0.1", "RABBITMQ_NODE_PORT=$PORT",
		"RABBITMQ_DIST_PORT="+strconv.Itoa(testserver.FreePort()),
		"RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS=-kernel inet_dist_use_interface {127,0,0,1} +S 1 +sbwt none",
		"RABBITMQ_MNESIA_BASE="+home, "RABBITMQ_LOG_BASE="+home, "RABBITMQ_ENABLED_PLUGINS_FILE="+home+"/plugins",
		"RABBITMQ_CONFIG_FILE="+home+"/none", "RABBITMQ_CONF_ENV_FILE="+home+"/none",
		"RUNNING_UNDER_SYSTEMD=true", // the script then replaces itself with the server
		"/usr/lib/rabbitmq/bin/rabbitmq-server")[0]
	await(broker)
	a.env = append(a.env, "AMQP_URL=amqp://"+broker.Addr())
}
