// Times each feature of the Node.js client. ../README.md describes its input and output.

import { randomUUID } from "node:crypto";
import { createInterface } from "node:readline";
import { Client } from "holdfast-client";

const client = new Client(process.argv[2]);

/** Returns a function that uses the feature once, and reports whether the result is right. */
async function stepOf(feature, size, name, text) {
  let lastToken = 0n;
  const cycle = async (mode) => {
    const previous = lastToken;
    lastToken = await client.withLock(name, mode, (_, lease) => lease.token);
    return lastToken > previous;
  };
  const names = Array.from({ length: size }, (_, i) => name + i);
  if (feature === "replay") await client.once(name, () => text);
  return {
    lock: () => cycle({}),
    shared: () => cycle({ shared: true }),
    semaphore: () => cycle({ limit: size + 1 }),
    set: () => client.withLock(names, (_, set) => set.leases.length === size),
    once: async () => (await client.once(name + randomUUID(), () => text)) === text,
    replay: async () => (await client.once(name, () => "ran again")) === text,
    job: () => client.runJob(name + randomUUID(), { holdAtLeastMs: 1000 }, () => {}),
    list: async () => (await client.listLocks(name)).locks.length === size,
  }[feature];
}

console.log("Node.js", process.versions.node);
for await (const line of createInterface({ input: process.stdin })) {
  const [durationMs, feature, size, name, text] = line.split(" ");
  const step = await stepOf(feature, Number(size), name, text);
  const start = performance.now();
  let count = 0;
  do {
    if (!(await step())) throw new Error("wrong result");
    count++;
  } while (performance.now() - start < Number(durationMs));
  console.log(`${(performance.now() - start) / count}`);
}
process.exit();
