// These tests add to the scenarios about the private daemon in integration/clients.

import assert from "node:assert/strict";
import childProcess from "node:child_process";
import { randomUUID } from "node:crypto";
import { mkdtemp, readFile, rm, writeFile } from "node:fs/promises";
import os from "node:os";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { Client, ClosedError } from "holdfast-client";

test("a daemon that keeps exiting is reported once, even during a limited wait", async (t) => {
  const directory = await mkdtemp(`${os.tmpdir()}/holdfast-`);
  t.after(() => rm(directory, { recursive: true }));
  await writeFile(`${directory}/starts`, "");
  await writeFile(`${directory}/holdfastd`, `#!/bin/sh\necho >>"${directory}/starts"\nexit 3\n`, { mode: 0o755 });
  process.env.PATH = directory;

  const warnings = [];
  const locks = new Client(`redis://${randomUUID()}`, { logger: { warn: (message) => warnings.push(message) } });
  const wait = assert.rejects(locks.acquire("a", { waitMs: 600_000 }), ClosedError);
  while ((await readFile(`${directory}/starts`)).length < 3) await sleep(20);
  await locks.close();
  await wait;
  // The wait logs a warning of its own if the three starts take more than 5 seconds.
  const reports = warnings.filter((warning) => !warning.includes("is unavailable, retrying"));
  assert.equal(reports.length, 1);
  assert.match(reports[0], /replacing the private daemon, which exited with status 3/);
});

test("an application's mock of spawn does not replace the daemon", async (t) => {
  const spawn = t.mock.method(childProcess, "spawn", () => assert.fail("mocked"));
  process.env.PATH = "/nonexistent";
  const locks = new Client(`redis://${randomUUID()}`);
  await assert.rejects(locks.inspect("a"), /holdfastd/); // only the real function finds the program missing
  await locks.close();
  assert.equal(spawn.mock.callCount(), 0);
});
