// The Node.js application of the benchmarks. ../README.md describes its input and output.

import { randomUUID } from "node:crypto";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";
import { Client } from "holdfast-client";
import Redis from "ioredis";
import lockfile from "proper-lockfile";
import Redlock from "redlock";

const TTL_MS = 30_000;

const [library, url, retryMs] = process.argv.slice(2);

/** Returns a function that runs a callback while it holds the named lock, or an array of them. */
function openLibrary() {
  if (library === "holdfast") {
    const client = new Client(url);
    return (name, work) => client.withLock(name, work);
  }
  if (library === "holdfast-once") {
    const client = new Client(url);
    return (_, work) => client.once(randomUUID(), work); // a key that was used before would be replayed
  }
  if (library === "proper-lockfile") {
    // It does not wait by default. These retries are as frequent as those of Python's filelock.
    const options = { realpath: false, retries: { forever: true, minTimeout: 50, maxTimeout: 50 } };
    const directory = fileURLToPath(url);
    return async (name, work) => {
      const release = await lockfile.lock(`${directory}/${name}`, options);
      await work();
      await release();
    };
  }
  const polling = Number(retryMs) ? { retryDelay: Number(retryMs), retryJitter: Number(retryMs) / 2 } : {};
  const redlock = new Redlock([new Redis(url)], { retryCount: -1, ...polling });
  return async (name, work) => {
    const lock = await redlock.lock(name, TTL_MS);
    await work();
    await lock.unlock();
  };
}

const withLock = openLibrary();

async function call(name, end, workMs, tally) {
  while (performance.now() < end) {
    const requested = performance.now();
    await withLock(name, async () => {
      const now = performance.now();
      if (now < end) tally.grants++;
      tally.longestWait = Math.max(tally.longestWait, Math.min(now, end) - requested);
      if (workMs) await sleep(workMs);
    });
    if (workMs) await sleep(workMs);
  }
}

console.log("Node.js", process.versions.node);
for await (const line of createInterface({ input: process.stdin })) {
  const [durationMs, workMs, ...names] = line.split(" ");
  const end = performance.now() + Number(durationMs);
  const tally = { grants: 0, longestWait: 0 };
  const locks = names.map((name) => (name.includes(",") ? name.split(",") : name));
  await Promise.all(locks.map((name) => call(name, end, Number(workMs), tally)));
  console.log(`${tally.grants} ${tally.longestWait}`);
}
process.exit();
