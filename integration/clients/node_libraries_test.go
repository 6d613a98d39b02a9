//go:build integration

package clients_test

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/redistest"
	"github.com/holdfast-go/holdfast/internal/fixtures/tier"
)

// installWithNodeClient lets the programs in dir import the client and packages from the registry.
func installWithNodeClient(t *testing.T, dir string, packages ...string) {
	t.Helper()
	_, err := node.build()
	must(t, err)
	must(t, run(dir, append([]string{"npm", "install", "--ignore-scripts", "--no-audit", "--prefix=."}, packages...)...))
	must(t, os.Symlink(nodeDir(), filepath.Join(dir, "node_modules/holdfast-client")))
}

// One customer has more jobs than the two workers have slots, and each job has BullMQ's default of one attempt.
func TestNodeBullMQRecipe(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	redis, err := redistest.Start()
	must(t, err)
	t.Cleanup(redis.Close)
	a := newRecipeApp(t, t.TempDir())
	a.env = append(a.env, "REDIS_URL="+redis.URL())
	recipe := readReadme(t, "node").sections(t, "Setup") + readReadme(t, "node", "bullmq.md").text
	saveRecipes(t, "nodejs", recipe, a.dir, nil)
	installWithNodeClient(t, a.dir, "bullmq@6.9.14", "ioredis@6.2.0")

	const backlog = 12
	customers := append(slices.Repeat([]string{"busy"}, backlog), "other")
	must(t, run(a.dir, slices.Concat([]string{"env"}, a.env, []string{"node", "enqueue.mjs"}, customers)...))
	a.start(t, 2, "node", "worker.mjs")

	a.awaitCall(t, "sync-other", 1).result <- "done"
	for done := range backlog {
		call := a.awaitCall(t, "sync-busy", done+1)
		a.wantCalls(t, "sync-busy", done+1)
		call.result <- "done"
	}
}

func TestNodeBullMQRecipeOutlastsAPause(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	redis, err := redistest.StartStock() // it has the queue and the locks, and grants none at first
	must(t, err)
	t.Cleanup(redis.Close)
	a := newRecipeApp(t, t.TempDir())
	a.env = append(a.env, "REDIS_URL="+redis.URL(), "HOLDFAST_STORE="+redis.URL())
	recipe := readReadme(t, "node").sections(t, "Setup") + readReadme(t, "node", "bullmq.md").text
	saveRecipes(t, "nodejs", recipe, a.dir, nil)
	installWithNodeClient(t, a.dir, "bullmq@6.9.14", "ioredis@6.2.0")

	must(t, run(a.dir, slices.Concat([]string{"env"}, a.env, []string{"node", "enqueue.mjs", "first"})...))
	a.start(t, 1, "node", "worker.mjs")
	waitFor(t, "a delayed job", func() bool {
		delayed, _ := redis.Do("ZCARD", "bull:sync:delayed")
		return strings.Contains(fmt.Sprint(delayed), "1")
	})
	redis.EndPause()
	a.awaitCall(t, "sync-first", 1).result <- "done"
}

func TestNodeAdaptersDoNotChangeAnswers(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	must(t, os.CopyFS(dir, os.DirFS("testdata/node/adapters")))
	linkNodeModules(t, dir)
	must(t, run(dir, "env", pathWithDaemon(), "node", "--test", "--test-timeout=300000", "answers.test.mjs"))
}

func TestNodeNextRecipe(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	a := newRecipeApp(t, t.TempDir())
	recipes := readReadme(t, "node").sections(t, "Setup", "Support the Idempotency-Key header") +
		readReadme(t, "node", "nextjs.md").text
	saveRecipes(t, "nodejs", recipes, a.dir, nil)
	must(t, os.Remove(filepath.Join(a.dir, "main.mts"))) // Next.js would check its types
	config := `export default { serverExternalPackages: ["holdfast-client"] };`
	must(t, os.WriteFile(filepath.Join(a.dir, "next.config.mjs"), []byte(config), 0o644))
	_, err := node.build()
	must(t, err)
	// Next.js bundles a package that is only linked, so install a copy.
	must(t, run(a.dir, "npm", "pack", "--ignore-scripts", nodeDir()))
	must(t, run(a.dir, "sh", "-c",
		"npm install --ignore-scripts --no-audit ./*.tgz next@16.5.3 react@19 react-dom@19 pg@8.23.1"))
	a.env = append(a.env, "NEXT_TELEMETRY_DISABLED=1")
	must(t, run(a.dir, "env", "NEXT_TELEMETRY_DISABLED=1", "node_modules/.bin/next", "build"))
	a.startWebServers(t, 2, "node_modules/.bin/next", "start", "--hostname=127.0.0.1", "--port=$PORT")
	a.checkout(t)
}
