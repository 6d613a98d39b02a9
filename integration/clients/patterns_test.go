//go:build integration

package clients_test

import (
	"os"
	"path/filepath"
	"strconv"
	"testing"

	"github.com/holdfast-go/holdfast/internal/fixtures/tier"
)

// checkPatterns follows the guide's functions. It runs a batch in which one item fails, and starts it again. Then it
// has several callers miss the cache together.
const checkPatterns = `
import { deepStrictEqual } from "node:assert";
import { Client } from "holdfast-client";

const locks = new Client(undefined, { prefix: crypto.randomUUID() + "/" });
const sent = Array(Number(process.env.ITEMS)).fill(0);
let broken = 7;
let refreshes = 0;
const services = {
  cache: new Map(),
  refreshToken: async () => ++refreshes,
  sendInvoice(id) {
    if (id === broken) throw new Error("no address");
    sent[id]++;
  },
};
const failures = await sendInvoices([...sent.keys()]);
deepStrictEqual(failures.map((failure) => failure.id), [broken]);
broken = undefined;
deepStrictEqual(await sendInvoices([...sent.keys()]), []);
deepStrictEqual(new Set(sent), new Set([1]));

deepStrictEqual(await Promise.all([getToken("a"), getToken("a"), getToken("a")]), [1, 1, 1]);
await locks.close();
`

// The Python client's test_patterns.py runs the other patterns.
func TestNodePatterns(t *testing.T) {
	items := 200
	if tier.IsLong() {
		items = 50_000
	}
	_, err := node.build()
	must(t, err)
	guide, err := os.ReadFile(filepath.Join(checkout, "docs/guides/patterns.md"))
	must(t, err)
	var script string
	for _, block := range codeBlock.FindAllStringSubmatch(string(guide), -1) {
		if block[2] == "js" {
			script += block[3]
		}
	}
	must(t, run(nodeDir(), "env", pathWithDaemon(), "HOLDFAST_STORE="+sharedStoreURL(), "ITEMS="+strconv.Itoa(items),
		"node", "--input-type=module", "--eval", script+checkPatterns))
}
