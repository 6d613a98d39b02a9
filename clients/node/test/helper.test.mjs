// The helper process, as far as it is specific to Node.js. The scenarios in integration/clients cover the rest.

import assert from "node:assert/strict";
import childProcess from "node:child_process";
import { once } from "node:events";
import { existsSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { createRequire } from "node:module";
import os from "node:os";
import { afterEach, beforeEach, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { inspect, promisify } from "node:util";
import { HoldfastError, LockLostError, NotRecordedError, SelfDeadlockError } from "holdfast-client";
import { FakeClient } from "holdfast-client/testing";

const { execFile } = childProcess;
const path = process.env.PATH;
const testingModule = createRequire(import.meta.url).resolve("holdfast-client/testing");
const realProgram = path
  .split(":")
  .map((directory) => `${directory}/holdfast`)
  .find(existsSync);

let directory, locks, warnings;

// Each test has a helper of its own, because that exits with its last client.
beforeEach(() => {
  directory = mkdtempSync(`${os.tmpdir()}/holdfast-`);
  warnings = [];
  locks = new FakeClient({ logger: { warn: (message) => warnings.push(message) } });
  install(`echo $$ >${directory}/pid; exec ${realProgram} "$@"`);
});

afterEach(async () => {
  await locks.close();
  process.env.PATH = path;
  rmSync(directory, { recursive: true });
});

/** Makes a shell script the program that the next helper runs. */
function install(script) {
  writeFileSync(`${directory}/holdfast`, `#!/bin/sh\n${script}\n`, { mode: 0o755 });
  process.env.PATH = `${directory}:${path}`;
}

const killHelper = () => process.kill(Number(readFileSync(`${directory}/pid`)), "SIGKILL");

/** Runs a CommonJS program that has a `FakeClient` named `locks`, and resolves to its output. */
async function runProgram(source, shellSetup = ":") {
  const prelude = `
    const { FakeClient } = require(${JSON.stringify(testingModule)});
    const locks = new FakeClient({ logger: { warn() {} } });`;
  writeFileSync(`${directory}/app.cjs`, prelude + source);
  const args = ["-c", `${shellSetup}; exec "$0" "$1"`, process.execPath, `${directory}/app.cjs`];
  // The helper shares the program's standard error, so this also waits for the helper to exit.
  const { stdout, stderr } = await promisify(execFile)("sh", args, { timeout: 60_000 });
  assert.equal(stderr, "");
  return stdout;
}

test("a program that is no helper is named, and is not started again and again", async () => {
  for (const [script, problem] of [
    ["exit 3", "exited with status 3"],
    ["echo usage; read line", "wrote a line that is not JSON"],
  ]) {
    install(script);
    const message = new RegExp(`"${directory}/holdfast --stdio" ${problem}.*from the same release`);
    await assert.rejects(locks.acquire("a"), { name: "HoldfastError", message });
    await assert.rejects(locks.lead("a", assert.fail), { name: "HoldfastError", message });
  }
});

test("a program that lacks threads or memory is tried again", async () => {
  const failTwice = [1, 2].map((n) => `mkdir ${directory}/${n} 2>&- && exit 2`).join("; ");
  install(`${failTwice}; exec ${realProgram} "$@"`);
  await assert.rejects(locks.tryAcquire("a"), { name: "UnavailableError", isOutage: false });
  assert.equal(await locks.lead("a", () => "led"), "led");
});

test("a line that the helper's death cuts short is no result", async () => {
  install(`
    echo '{"event":"ping"}'
    id=$(sed -n '/"op":"once"/{s/.*"id":\\([0-9]*\\).*/\\1/p;q}')
    printf '{"event":"done","id":%s,"replayed":true,"result":{"a":1}' "$id"
    kill -9 $$`);
  await assert.rejects(locks.once("key", assert.fail), { name: "UnavailableError", message: /SIGKILL/ });
});

test("a warning for a client that has been garbage collected goes to another", async () => {
  install(`echo '{"event":"log","client":-1,"message":"the store is down"}'; exec ${realProgram} "$@"`);
  await locks.inspect("a");
  assert.deepEqual(warnings, ["holdfast: the store is down"]);
});

test("an application's mock of spawn does not replace the helper", async (t) => {
  const spawn = t.mock.method(childProcess, "spawn", () => assert.fail("mocked"));
  assert.equal(await locks.withLock("a", () => 7), 7);
  assert.equal(spawn.mock.callCount(), 0);
});

test("a missing program ends even a campaign", async () => {
  process.env.PATH = "/nonexistent";
  await assert.rejects(locks.lead("a", assert.fail), { name: "HoldfastError", message: /needs the program holdfast/ });
});

test("an error that spawn throws fails the call", async (t) => {
  process.env.TOO_LARGE = "x".repeat(4 << 20);
  t.after(() => delete process.env.TOO_LARGE);
  await assert.rejects(locks.acquire("a"), { name: "HoldfastError", message: /could not be started.*E2BIG/ });
});

test("a lack of file descriptors is a refusal, which a wait outlasts", async () => {
  const source = `
    const fs = require("fs");
    const files = [];
    console.log("start"); // opens standard output
    try {
      for (;;) files.push(fs.openSync("/dev/null"));
    } catch {}
    const waiting = locks.withLock("b", () => console.log("granted"));
    locks.tryAcquire("a").catch((error) => {
      console.log(error.code, error.isOutage, /EMFILE/.test(error.message));
      files.forEach((file) => fs.closeSync(file));
    });`;
  assert.equal(await runProgram(source, "ulimit -n 100"), "start\nrefused false true\ngranted\n");
});

test("the helper exits with a process that is idle, or that calls process.exit", async () => {
  assert.equal(await runProgram(`locks.withLock("a", () => console.log("idle"))`), "idle\n");
  assert.equal(await runProgram(`locks.withLock("a", () => process.exit())`), "");
});

test("a worker thread has its own helper, which exits when the thread ends or is terminated", async () => {
  const source = `
    const { isMainThread, parentPort, Worker, workerData } = require("worker_threads");
    if (isMainThread) {
      locks.withLock("a", async () => {
        await require("events").once(new Worker(__filename, { workerData: "ends" }), "exit");
        const worker = new Worker(__filename);
        await require("events").once(worker, "message");
        await worker.terminate();
        console.log("terminated");
      });
    } else {
      locks.withLock("a", () => workerData ?? new Promise(() => parentPort.postMessage("working")));
    }`;
  assert.equal(await runProgram(source), "terminated\n");
});

test("a worker of a cluster exits once it is disconnected", async () => {
  const source = `
    const cluster = require("cluster");
    if (cluster.isPrimary) {
      locks.withLock("a", () => cluster.fork().on("exit", (status) => console.log(status)));
    } else {
      locks.acquire("a").then(() => cluster.worker.disconnect());
    }`;
  assert.equal(await runProgram(source), "0\n");
});

test("a run whose helper dies fails, whether that is noticed during its work or after it", async () => {
  const noticed = async (signal) => {
    killHelper();
    await once(signal, "abort");
    return "paid";
  };
  const unnoticed = () => {
    killHelper();
    return "paid";
  };
  for (const work of [noticed, unnoticed]) {
    const error = await locks.once("key", work).catch((error) => error);
    assert.ok(error instanceof NotRecordedError, inspect(error));
    assert.equal(error.result, "paid");
    assert.equal(error.cause.isOutage, false);
    assert.doesNotMatch(inspect(error), /paid/);

    await assert.rejects(locks.runJob("daily", { oncePer: "day" }, work), NotRecordedError);
    await assert.rejects(locks.runJob("hourly", { holdAtLeastMs: 60_000 }, work), LockLostError);
  }
});

test("work that ended in time succeeds although the helper dies before the release", async () => {
  await locks.withLock("a", killHelper);
  assert.match(warnings.join("\n"), /cannot release lock "a".*killed by SIGKILL/);
});

test("a candidate and a leader both campaign again after the helper's death", async () => {
  await locks.acquire("leader/a");
  let terms = 0;
  const leading = locks.lead("a", async (signal) => {
    terms++;
    if (terms === 2) return;
    killHelper();
    await once(signal, "abort");
  });
  while ((await locks.inspect("leader/a")).waiters.length === 0) await sleep(1);
  killHelper();
  await leading;
  assert.equal(terms, 2);
});

test("the error of a leader that has been deposed is logged, unless it is the loss itself", async () => {
  const terms = [(lease) => lease.check(), () => assert.fail("the outbox is broken")];
  await locks.lead("a", (_, lease) => {
    const term = terms.shift();
    if (term) locks.lose("leader/a");
    term?.(lease);
  });
  const failures = warnings.filter((warning) => warning.includes('the leader of "a" failed'));
  assert.equal(failures.length, 1);
  assert.match(failures[0], /the outbox is broken/);
});

test("a request lists the caller's newest leases, and any on the same lock", async () => {
  install(`tee ${directory}/lines | ${realProgram} "$@"`);
  const names = Array.from({ length: 1000 }, (_, i) => `item ${1000 + i}`);
  await locks.withLock(names, async () => {
    await locks.withLock(names[0], { reentrant: true }, () => {});
    await assert.rejects(locks.acquire(names[1]), SelfDeadlockError);
  });
  const requests = readFileSync(`${directory}/lines`, "utf8").split("\n", 100).map(JSON.parse);
  const first = requests.find(({ op }) => op === "lock_all").id;
  const { within } = requests.find(({ op }) => op === "lock");
  assert.deepEqual(
    within.map((id) => id - first),
    [0, 992, 993, 994, 995, 996, 997, 998, 999],
  );
});

test("the helper's errors have this package's names for options", async () => {
  await locks.withLock("TTL", async () => {
    const reentering = locks.acquire("TTL", { reentrant: true, holdAtMostMs: 60_000 });
    await assert.rejects(reentering, { name: "RangeError", message: /"TTL".*holdAtLeastMs or holdAtMostMs/ });
  });
  const error = await locks.acquire("a", { ttlMs: 1e12 }).catch((error) => error);
  assert.equal(error.constructor, HoldfastError);
  assert.match(error.message, /invalid ttlMs/);
});

test("a logger that throws does not keep the helper's death from other clients", async () => {
  const broken = new FakeClient({ logger: { warn: assert.fail } });
  const leases = [await broken.acquire("a"), await locks.acquire("a")];
  const aborted = once(leases[1].signal, "abort");
  killHelper();
  await locks.inspect("a").catch(() => {}); // keeps the process alive until the client has noticed
  await aborted;
  assert.ok(leases.every((lease) => !lease.valid));
  await broken.close();
});

test("a value that cannot be sent to the helper leaves nothing behind", async () => {
  await assert.rejects(locks.once("k", { label: 1n }, assert.fail), { name: "TypeError", message: /label/ });
  const error = Object.assign(new Error(), { message: Object.create(null) });
  const failed = locks.once("k", () => Promise.reject(error));
  await assert.rejects(failed, (thrown) => thrown === error);
  assert.equal(await locks.once("k", { waitMs: 0 }, () => 7), 7);
});

test("a release does not overtake a detach", async () => {
  const lease = await locks.acquire("a");
  const [handle] = await Promise.all([lease.detach(), lease.release()]);
  const adopted = await locks.adopt(handle);
  assert.equal(adopted.token, lease.token);
  await adopted.release();
});

// That is how "jest --detectOpenHandles" finds what a test has left open.
test("loading the client leaves no asynchronous resource open", async () => {
  const script = `
    const open = new Map();
    require("node:async_hooks")
      .createHook({ init: (id, type) => open.set(id, type), destroy: (id) => open.delete(id) })
      .enable();
    require(process.argv[1]);
    const report = () => console.log([...open.values()].filter((type) => type.startsWith("holdfast")));
    setImmediate(() => setImmediate(report)); // Node.js calls the destroy hooks along with the immediates`;
  const { stdout } = await promisify(execFile)(process.execPath, ["-e", script, testingModule]);
  assert.equal(stdout, "[]\n");
});
