//go:build integration

package clients_test

import (
	"os"
	"path/filepath"
	"slices"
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
	recipe := readReadme(t, "node").sections(t, "Setup", "Run one BullMQ job at a time for each customer")
	saveRecipes(t, "nodejs", recipe, a.dir, nil)
	installWithNodeClient(t, a.dir, "bullmq@6.9.0", "ioredis@6.2.0")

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
