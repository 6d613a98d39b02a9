// A finish that keeps failing. The tests move the clock forward instead of waiting.

import assert from "node:assert/strict";
import { test } from "node:test";
import { setImmediate } from "node:timers/promises";
import { inspect } from "node:util";
import { Client, HoldfastError, NotRecordedError, UnavailableError } from "holdfast-client";
import { NETWORK } from "../dist/client.js";

const STEP_MS = 50;
const outage = new UnavailableError("outage", { daemonStatus: 503 });
const overload = new UnavailableError("overload", { daemonStatus: 429 });

/** Makes a run whose renewals succeed, and whose finishes fail after `latencyMs`. Resolves to what happened. */
async function failingRun(t, failure, { ttlMs = 30_000, latencyMs = 0, onSecond = () => {} } = {}) {
  const run = { elapsedMs: 0, requests: 0, warnings: [], error: undefined };
  const [monotonic, wallClock] = [performance.now(), Date.now()];
  // Plain assignments, because a mock would record each of the many calls.
  const originals = [performance.now, Date.now];
  t.after(() => ([performance.now, Date.now] = originals));
  performance.now = () => monotonic + run.elapsedMs;
  Date.now = () => wallClock + run.elapsedMs;
  t.mock.timers.enable({ apis: ["setTimeout"] });

  const send = async (_, { path, body }) => {
    if (body.key === "done") return { state: "done", result: null };
    if (path !== "/v1/once/finish") return { id: "id", token: "1", ttl_ms: ttlMs, waited_ms: 0 };
    run.requests++;
    if (latencyMs > 0) await new Promise((resolve) => setTimeout(resolve, latencyMs));
    throw failure;
  };
  const logger = { warn: (message) => run.warnings.push(message) };
  const client = new Client(undefined, { logger, [NETWORK]: { urls: ["daemon"], send, disconnect() {} } });
  client.once("key", () => "paid").catch((error) => (run.error = error));
  await setImmediate();
  while (!run.error && run.elapsedMs < 700_000) {
    run.elapsedMs += STEP_MS;
    t.mock.timers.tick(STEP_MS);
    if (run.elapsedMs % 1000 === 0) onSecond(client);
    await setImmediate();
  }
  assert.ok(run.error instanceof NotRecordedError, `the error is ${run.error}`);
  return run;
}

function assertBetween(value, min, max) {
  assert.ok(value >= min && value <= max, `${value} is not between ${min} and ${max}`);
}

for (const [failure, ttlMs, limitSeconds] of [
  [outage, 30_000, 300],
  [overload, 30_000, 300],
  [new HoldfastError("no such route", { daemonStatus: 404 }), 600_000, 600],
]) {
  test(`status ${failure.daemonStatus} is retried for ${limitSeconds} s with a TTL of ${ttlMs} ms`, async (t) => {
    const { elapsedMs, requests, warnings, error } = await failingRun(t, failure, { ttlMs });
    assertBetween(elapsedMs / 1000, limitSeconds, limitSeconds + 1);
    assertBetween(requests, 0.9 * limitSeconds, 1.1 * limitSeconds);
    assert.equal(warnings.length, 1);
    assert.ok(!(error instanceof UnavailableError));
    assert.equal(error.cause.daemonStatus, failure.daemonStatus);
    assert.equal(error.result, "paid");
    assert.doesNotMatch(inspect(error), /paid/);
  });
}

test("other calls that succeed do not extend the time limit", async (t) => {
  const replay = (client) => client.once("done", () => {});
  const { elapsedMs } = await failingRun(t, overload, { latencyMs: 4000, onSecond: replay });
  assertBetween(elapsedMs, 300_000, 305_000);
});

test("time in a queue counts toward the delay", async (t) => {
  const { elapsedMs, requests } = await failingRun(t, overload, { latencyMs: 2000 });
  assert.equal(elapsedMs, 2000 * requests);
});

test("close ends the retries despite a long TTL", async (t) => {
  const { elapsedMs } = await failingRun(t, outage, { ttlMs: 3_600_000, onSecond: (client) => client.close() });
  assertBetween(elapsedMs, 0, 31_000);
});
