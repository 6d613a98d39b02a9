// What a long-running application is done with must not stay in memory.

import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";
import { SelfDeadlockError } from "holdfast-client";
import { FakeClient } from "holdfast-client/testing";

const ROUNDS = 50;
const FEW = 5;

setFlagsFromString("--expose-gc");
const gc = runInNewContext("gc");

/** Waits until only a few of the weak references are alive. That can take several collections. */
async function expectFewSurvivors(references) {
  let survivors = references.length;
  for (let i = 0; i < 20 && survivors > FEW; i++) {
    await sleep(10);
    gc();
    survivors = references.filter((reference) => reference.deref()).length;
  }
  assert.ok(survivors <= FEW, `${survivors} of ${references.length} are still in memory`);
}

test("a client that is never closed is collected, and so is its logger", async () => {
  const loggers = [];
  for (let i = 0; i < ROUNDS; i++) {
    const logger = { warn() {} };
    loggers.push(new WeakRef(logger));
    await new FakeClient({ logger }).withLock("a", () => {});
  }
  await expectFewSurvivors(loggers);
});

for (const [kind, onEvent] of Object.entries({ "without a hook": undefined, "with a hook": () => {} })) {
  test(`a lease does not keep the one that it has overlapped with, ${kind}`, async () => {
    const locks = new FakeClient({ onEvent });
    const leases = [];
    let lease = await locks.acquire("first");
    for (let i = 0; i < ROUNDS; i++) {
      leases.push(new WeakRef(lease));
      const next = await lease.run(() => locks.acquire(String(i)));
      await lease.release();
      lease = next;
    }
    await expectFewSurvivors(leases);
    await lease.release();
  });

  test(`a callback does not keep the leases of those that started it, ${kind}`, async () => {
    const locks = new FakeClient({ onEvent });
    const leases = [];
    await new Promise((resolve) => {
      const round = () =>
        void locks.withLock(String(leases.length), async (_, lease) => {
          leases.push(new WeakRef(lease));
          if (leases.length < ROUNDS) return round();
          const checked = expectFewSurvivors(leases);
          resolve(checked);
          await checked.catch(() => {});
        });
      round();
    });
  });
}

test("a set that only the context refers to still encloses its work", async () => {
  const locks = new FakeClient();
  const work = async () => {
    await sleep(10);
    gc();
    await assert.rejects(locks.acquire("a", { waitMs: 0 }), SelfDeadlockError);
  };
  await locks.acquireAll(["a", "b"]).then((set) => set.run(work));
});
