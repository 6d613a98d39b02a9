// When loaded before leader.mjs, this simulates a suspension during the loop's first sleep, after which the sleep's
// timer fires before the lease's. The process fails if it takes another step, and shuts down once it reports the loss.

import { syncBuiltinESMExports } from "node:module";
import timers from "node:timers/promises";

const sleep = timers.setTimeout;
const monotonic = performance.now.bind(performance);
let steps = 0;

globalThis.fetch = async () => {
  steps++;
  if (steps > 1) {
    console.error("the former leader took another step");
    process.exit(1);
  }
  return new Response();
};

timers.setTimeout = async (...args) => {
  if (steps === 0) return sleep(...args);
  performance.now = () => monotonic() + 60_000;
};
syncBuiltinESMExports();

console.warn = (message) => {
  if (message.includes("was lost")) process.emit("SIGTERM");
};
