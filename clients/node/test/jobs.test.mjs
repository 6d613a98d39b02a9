// The starts of a job with holdAtLeastMs that must fail, because a skip or a run would mislead.

import assert from "node:assert/strict";
import { afterEach, beforeEach, mock, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { FakeClient } from "holdfast-client/testing";

const TOO_LATE = { name: "UnavailableError", isOutage: false, message: /too late/ };

const now = performance.now.bind(performance);
let skippedMs = 0;
mock.method(performance, "now", () => now() + skippedMs);

let locks;
beforeEach(() => (locks = new FakeClient()));
afterEach(() => locks.close());

const runJob = (work = () => {}) => locks.runJob("report", { holdAtLeastMs: 60_000 }, work);

/** Starts the job, and then acts as if the event loop were blocked for more than half of its minimum hold time. */
function startAndBlock() {
  const started = runJob();
  skippedMs += 40_000;
  return started;
}

test("a retry after a failure is no skip, until reset forgets the failure", async () => {
  await assert.rejects(runJob(() => assert.fail("boom")));
  await assert.rejects(runJob(), { name: "HoldfastError", message: /once per period.*boom/ });
  locks.reset();
  assert.deepEqual([await runJob(), await runJob()], [true, false]);
});

test("a start that waits too long for a new helper is refused", async () => {
  await assert.rejects(startAndBlock(), TOO_LATE);
  assert.equal(await runJob(), true);
});

test("a start that a blocked event loop delays is refused, even after a long idle time", async () => {
  await locks.inspect("report");
  skippedMs += 86_400; // the helper's estimate of this process's clock falls this far behind in a day
  await sleep(600); // a heartbeat
  await assert.rejects(startAndBlock(), TOO_LATE);
  assert.equal(await runJob(), true);
});
