// Work that a holder starts without awaiting it, and that asks for the holder's lock.

import assert from "node:assert/strict";
import { EventEmitter, once } from "node:events";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { ClosedError, LockHeldError, SelfDeadlockError } from "holdfast-client";
import { FakeClient } from "holdfast-client/testing";

// A limited wait that no test outlasts, and that would overflow a timer.
const long = { waitMs: 2 ** 32 };
const modes = [{}, { shared: true }, { limit: 2 }];
const newClient = () => new FakeClient({ logger: { warn() {} } });

test("a listener runs after the holder, in every mode", async () => {
  const locks = newClient();
  for (const outer of modes) {
    for (const inner of modes) {
      const order = [];
      const calls = [];
      const events = new EventEmitter();
      events.on("saved", (n) => calls.push(locks.withLock("a", { ...long, ...inner }, () => order.push(n))));
      await locks.withLock("a", outer, async () => {
        events.emit("saved", 1);
        events.emit("saved", 2);
        await sleep(2);
        assert.deepEqual((await locks.inspect("a")).waiters, []);
        order.push("holder");
      });
      await Promise.all(calls);
      assert.deepEqual(order, ["holder", 1, 2]);
    }
  }
});

test("a set takes no lock that the holder may still need", async () => {
  const locks = newClient();
  let later;
  await locks.withLock("c", async () => {
    await locks.withLock("b", () => void (later = locks.acquireAll(["a", "b", "c"], long)));
    await sleep(2);
    await locks.withLock(["a", "b"], { waitMs: 0 }, () => {});
  });
  await (await later).release();
});

test("once, a job and an election wait for the enclosing one", async () => {
  const locks = newClient();
  const later = [];
  const monthly = { oncePer: "month" };
  await locks.once("key", () => later.push(locks.once("key", long, assert.fail)));
  await locks.runJob("job", monthly, () => later.push(locks.runJob("job", monthly, assert.fail)));
  await locks.lead("election", () => later.push(locks.lead("election", long, () => "elected")));
  assert.deepEqual(await Promise.all(later), [1, false, "elected"]);
});

test("a call that the holder awaits fails", async () => {
  const locks = newClient();
  await locks.withLock("a", { shared: true }, async () => {
    for (const waitMs of [0, 10, Infinity]) {
      const expected = { name: "SelfDeadlockError", message: /only for a call that the holder awaits/ };
      await assert.rejects(locks.acquire("a", { waitMs, shared: true }), expected);
    }
    await assert.rejects(locks.acquire("a", { ...long, reentrant: true }), SelfDeadlockError);
    await locks.withLock("a", { ...long, shared: true, reentrant: true }, () => {});
  });
});

test("the wait outlasts every enclosing lease, even one that was told to stop", async () => {
  const locks = newClient();
  const outer = await locks.acquire("a", { holdAtMostMs: 20 });
  const inner = await outer.run(() => locks.acquire("a", { reentrant: true }));
  const later = outer.run(() => inner.run(() => locks.acquire("a", long)));
  await Promise.allSettled([inner.release()]);
  if (outer.valid) await once(outer.signal, "abort");
  await sleep(2);
  assert.deepEqual((await locks.inspect("a")).waiters, []);
  await assert.rejects(outer.release(), { name: "HeldTooLongError" });
  await (await later).release();
});

test("a loss, an abort and close each end the wait", async () => {
  const locks = newClient();
  const lost = await locks.acquire("a");
  const next = lost.run(() => locks.acquire("a", long));
  locks.lose("a");
  const lease = await next;

  const aborted = lease.run(() => locks.acquire("a", { ...long, signal: AbortSignal.timeout(1) }));
  await assert.rejects(aborted, { name: "TimeoutError" });

  const closed = lease.run(() => locks.acquireAll(["a"], long));
  const closing = locks.close();
  await assert.rejects(closed, ClosedError);
  await lease.release();
  await closing;
});

test("the call has only the rest of its wait", async (t) => {
  const now = performance.now.bind(performance);
  let skippedMs = 0;
  t.mock.method(performance, "now", () => now() + skippedMs);
  for (const names of ["a", ["a"]]) {
    const locks = newClient();
    const lease = await locks.acquire("a", { ttlMs: 600_000, holdAtLeastMs: 60_000 });
    // A wait that started over would outlast the minimum, and get the lock.
    const later = lease.run(() => locks.withLock(names, { waitMs: 120_000 }, () => {}));
    skippedMs += 119_950;
    await locks.inspect("a"); // shows the helper process that the clock has jumped
    // The call may fail before the release has resolved, and must have its handler by then.
    await Promise.all([lease.release(), assert.rejects(later, LockHeldError)]);
  }
});
