// These tests cover what is specific to Node.js. They need a daemon at HOLDFAST_TEST_URL.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { randomUUID } from "node:crypto";
import { getEventListeners } from "node:events";
import os from "node:os";
import { beforeEach, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";
import { Client, HeldError, LostError } from "holdfast-client";

const url = process.env.HOLDFAST_TEST_URL;
const locks = new Client(url);
let name;
beforeEach(() => (name = randomUUID()));

const inspect = async () => (await fetch(`${url}/v1/lock?name=${name}`)).json();

async function waitFor(condition) {
  for (const deadline = Date.now() + 60_000; !condition(await inspect()); await sleep(20)) {
    assert.ok(Date.now() < deadline, `timed out waiting for ${condition}`);
  }
}

async function forceRelease() {
  const body = JSON.stringify({ name, owner: (await inspect()).holders[0].owner, reason: "test" });
  await fetch(`${url}/v1/break`, { method: "POST", headers: { "content-type": "application/json" }, body });
}

function runScript(source) {
  const prelude = `const locks = new (require("holdfast-client").Client)("${url}"), name = "${name}";`;
  return promisify(execFile)(process.execPath, ["-e", prelude + source], { timeout: 60_000 });
}

test("the lock is released whether the callback returns or throws", async () => {
  assert.equal(await locks.withLock(name, () => 7), 7);
  await assert.rejects(
    locks.withLock(name, { waitMs: 0 }, () => JSON.parse("")),
    SyntaxError,
  );
  assert.deepEqual((await inspect()).holders, []);
});

test("a loss is reported unless the callback has its own error", async () => {
  await assert.rejects(locks.withLock(name, forceRelease), LostError);
  await assert.rejects(
    locks.withLock(name, () => forceRelease().then(() => JSON.parse(""))),
    SyntaxError,
  );
});

test("a blocked event loop cannot hide the deadline", async () => {
  const work = async (signal, lease) => {
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 2000);
    assert.throws(() => lease.check(), LostError);
    assert.ok(signal.aborted);
  };
  await assert.rejects(locks.withLock(name, { ttlMs: 2000 }, work), LostError);
});

test("a system suspend aborts the signal", { skip: process.platform !== "linux" }, async (t) => {
  const work = async (signal) => {
    const afterSuspend = os.uptime() + 3600;
    t.mock.method(os, "uptime", () => afterSuspend);
    await sleep(60_000, undefined, { signal });
    assert.fail("the signal did not abort");
  };
  await assert.rejects(locks.withLock(name, { ttlMs: 3_600_000 }, work), LostError);
});

test("the caller's signal does not release the lock under a running callback", async () => {
  const caller = new AbortController();
  await locks.withLock(name, { signal: caller.signal }, async (signal, lease) => {
    caller.abort();
    assert.ok(signal.aborted && lease.valid);
    await assert.rejects(locks.acquire(name, { waitMs: 0 }), HeldError);
  });
  assert.deepEqual(getEventListeners(caller.signal, "abort"), []);
  await assert.rejects(locks.withLock(name, { signal: caller.signal }, assert.fail), { name: "AbortError" });
});

test("releasing more than once is harmless", async () => {
  await locks.withLock(name, async (signal, lease) => {
    signal.addEventListener("abort", () => lease.release());
    await Promise.all([lease.release(), lease.release()]);
    assert.equal(lease.valid, false);
  });
});

test("waiters do not exhaust connections", async () => {
  let counter = 0;
  const increment = async () => (counter = await sleep(1, counter + 1));
  const lease = await locks.acquire(name);
  const waiters = Array.from({ length: 150 }, () => locks.withLock(name, increment));
  await waitFor((lock) => lock.waiters.length === 150);
  await Promise.all([lease.release(), ...waiters]);
  assert.equal(counter, 150);
});

test("a callback keeps the process alive, but a lease does not", async () => {
  const script = runScript(`
    locks.withLock(name, { ttlMs: 5000 }, (signal) => events.once(signal, "abort"))
      .catch((error) => console.log(error.name))
      .then(() => locks.acquire(name));`);
  await waitFor((lock) => lock.holders.length === 1);
  await forceRelease();
  assert.deepEqual({ ...(await script) }, { stdout: "LostError\n", stderr: "" });
});

test("a run without a result is replayed", async () => {
  assert.equal(await locks.once(name, () => {}), null);
  assert.equal(await locks.once(name, assert.fail), null);
});

test("a run with an oversized result counts as done", async () => {
  await assert.rejects(
    locks.once(name, () => "x".repeat(8 << 20)),
    { code: "unencodable" },
  );
  await assert.rejects(locks.once(name, assert.fail), { code: "unencodable" });
});

test("invalid arguments are rejected", async () => {
  for (const options of [{ wait: 1 }, { waitMs: -1 }, { waitMs: "1" }, { ttlMs: NaN }, { limit: 2, shared: true }]) {
    await assert.rejects(locks.acquire(name, options), new RegExp(Object.keys(options)[0]));
  }
  await assert.rejects(locks.withLock(name, assert.fail, {}), /callback/);
  await assert.rejects(
    locks.withLock(name, async function* () {}),
    /generator/,
  );
  for (const urls of [[], {}, "localhost:4653", "http://a,http://b", "http://:secret@a"]) {
    assert.throws(() => new Client(urls), /URL/);
  }
});
