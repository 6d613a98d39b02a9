//go:build integration

package clients_test

import (
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/holdfast-go/holdfast/internal/wire"
)

func TestPHPRecipes(t *testing.T) {
	t.Parallel()
	_, err := php.build()
	must(t, err)
	a := newRecipeApp(t, t.TempDir())
	// The client's own tests cover the frameworks' setup and their own locks.
	recipes := readReadme(t, "php", "laravel.md").without(t, "Setup", "Laravel's own locks", "Testing").text +
		readReadme(t, "php", "symfony.md").sections(t, "Protect a row with Doctrine") +
		readReadme(t, "php").sections(t, "Elect a leader")
	saveRecipes(t, "php", recipes, a.dir, map[string]string{"php": "leader.php"}, "release(15)", "release(0)",
		`$sku", $sell, ttl: 30, wait: 5`, `$sku", $sell, ttl: 30, wait: $sku === 'busy' ? 0 : 30`,
		`id", $sell, ttl: 30, wait: 5`, `id", $sell, ttl: 30, wait: $product->id === 'busy' ? 0 : 30`,
		"wait: 5", "wait: 30") // doctrineRow keeps one buyer waiting until another has queued
	must(t, os.CopyFS(filepath.Join(a.dir, "config"), os.DirFS(filepath.Join(checkout, "examples/laravel-shop/config"))))
	must(t, os.MkdirAll(filepath.Join(a.dir, "bootstrap/cache"), 0o755))
	a.env = append(a.env, "AUTOLOAD="+phpAutoloader(), "HOLDFAST_STORE=holdfast://"+a.daemon.Addr(), "HOLDFAST_PREFIX=")
	const bothJobs = "while php main.php statements:send; php main.php report:send; do sleep 0.5; done"
	a.scheduler = []string{"sh", "-c", bothJobs}
	a.candidate = []string{"php", "main.php", "outbox:publish"}
	a.startWebServers(t, 4, "php", "-S", "127.0.0.1:$PORT", "main.php")
	t.Run("AsksProvider", a.paymentThatProviderFinds)
	a.test(t)
	t.Run("BusyRow", a.rowThatStaysLocked)
	t.Run("LockInTransaction", func(t *testing.T) {
		a.send(t, 0, http.MethodPost, "/in-transaction")(http.StatusOK, "inTransaction: true")
	})
	t.Run("QueuedJobs", a.laravelJobs)
	t.Run("Doctrine", a.doctrineRow)
	t.Run("WithoutLock", func(t *testing.T) { a.withoutLock(t, "php", "-S", "127.0.0.1:$PORT", "main.php") })
}

// doctrineRow replaces the web servers, and has two buyers load the last item before either of them gets the lock.
func (a *recipeApp) doctrineRow(t *testing.T) {
	a.startWebServers(t, 2, "php", "-d", "opcache.enable=0", "-S", "127.0.0.1:$PORT", "symfony.php")
	sellLastItem := func(secondStatus int) {
		const lock = "stock/book"
		_, err := a.db.Exec(t.Context(), "UPDATE products SET stock = 1")
		must(t, err)
		var lease wire.Lease
		a.daemon.post(t, "/v1/acquire", fields{"name": lock}, &lease)
		var buyers []pendingRequest
		for i := range 2 {
			buyers = append(buyers, a.send(t, i, http.MethodPost, "/orders/book"))
			waitFor(t, "a buyer to queue", func() bool { return len(a.daemon.inspect(t, lock).Waiters) == i+1 })
		}
		a.daemon.post(t, "/v1/release", fields{"id": lease.ID}, nil)
		buyers[0](http.StatusCreated, "sold")
		buyers[1](secondStatus, "sold")
		a.wantNumber(t, 0, "SELECT stock FROM products")
	}
	sellLastItem(http.StatusConflict)
	a.rowThatStaysLocked(t)

	// With a second query in place of the refresh, the item is sold twice.
	path := filepath.Join(a.dir, "src/Controller/OrderController.php")
	recipe, err := os.ReadFile(path)
	must(t, err)
	stale := strings.Replace(string(recipe), "$entities->refresh($product);",
		"$product = $entities->getRepository(Product::class)->findOneBy(['id' => $product->id]);", 1)
	must(t, os.WriteFile(path, []byte(stale), 0o644))
	sellLastItem(http.StatusCreated)
}

const laravelQueueSchema = `CREATE TABLE jobs (
id bigserial PRIMARY KEY, queue text, payload text, attempts int, reserved_at int, available_at int, created_at int)`

// laravelJobs runs more workers than the semaphore admits, with Laravel's default of one attempt for each job.
func (a *recipeApp) laravelJobs(t *testing.T) {
	const jobs, workers, limit = 40, 6, 3
	dispatch := func(n int) {
		command := []string{"php", "main.php", "invoices:dispatch", strconv.Itoa(n)}
		must(t, run(a.dir, slices.Concat([]string{"env"}, a.env, command)...))
	}
	queued := func(condition string) (n int) {
		must(t, a.db.QueryRow(t.Context(), "SELECT count(*) FROM jobs WHERE "+condition).Scan(&n))
		return n
	}
	isEmpty := func() bool { return queued("true") == 0 }
	_, err := a.db.Exec(t.Context(), laravelQueueSchema)
	must(t, err)
	dispatch(jobs)
	a.start(t, workers, "php", "main.php", "queue:work", "--sleep=0.25")

	a.awaitCall(t, "invoice", limit)
	waitFor(t, "jobs to return to the queue", func() bool {
		return queued("attempts > 0 AND reserved_at IS NULL") >= workers-limit
	})
	for done := range jobs {
		call := a.awaitCall(t, "invoice", done+1)
		if running := len(a.callsOf("invoice")) - done; running > limit {
			t.Fatalf("%d jobs are running, want at most %d", running, limit)
		}
		call.result <- "sent"
	}
	waitFor(t, "an empty queue", isEmpty)
	a.wantCalls(t, "invoice", jobs)

	dispatch(1)
	a.awaitCall(t, "invoice", jobs+1).result <- ""
	waitFor(t, "a job that throws to fail without a retry", isEmpty)
}
