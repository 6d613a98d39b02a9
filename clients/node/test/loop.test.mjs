// Applications that block the event loop. The scenarios in integration/clients have the cases that take long.

import assert from "node:assert/strict";
import { test } from "node:test";
import { HeldTooLongError } from "holdfast-client";
import { FakeClient } from "holdfast-client/testing";

const block = (ms) => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms);

test("timers run between blocking callbacks whose answers arrive together", async (t) => {
  const locks = new FakeClient();
  await locks.acquire("taken");
  let inARow = 0;
  let mostInARow = 0;
  const timer = setInterval(() => (inARow = 0), 1);
  t.after(() => clearInterval(timer));
  const work = () => {
    mostInARow = Math.max(mostInARow, ++inARow);
    block(50);
  };

  const calls = Array.from({ length: 8 }, (_, i) => [
    locks.withLock(`item ${i}`, work).then(work),
    locks.tryAcquire("taken").then(work),
    locks.inspect("taken").then(work),
  ]);
  await Promise.all(calls.flat());
  assert.ok(mostInARow <= 3, `${mostInARow} callbacks ran in a row`);
});

test("a blocked event loop cannot hide the maximum hold time", async () => {
  const work = (signal, lease) => {
    block(500);
    assert.throws(() => lease.check(), HeldTooLongError);
  };
  await assert.rejects(new FakeClient().withLock("a", { holdAtMostMs: 500 }, work), HeldTooLongError);
});
