import { uptime } from "node:os";
import { performance } from "node:perf_hooks";

// On Linux, performance.now() stops during system suspend. The uptime does not, but is too coarse to replace it.
const UPTIME_TOLERANCE_MS = 20;
const uptimeMs = () => (process.platform === "linux" ? uptime() * 1000 : 0);
let offset = uptimeMs() - performance.now();

/** Returns milliseconds on a monotonic clock that counts system suspend on Linux. */
export function now(): number {
  const sinceBoot = uptimeMs();
  const elapsed = performance.now();
  if (sinceBoot > elapsed + offset + UPTIME_TOLERANCE_MS) offset = sinceBoot - elapsed;
  return elapsed + offset;
}

/** Returns a random pause before a retry, of at most half of the time until the deadline. */
export function retryDelay(deadline: number, longestMs = 500): number {
  return Math.min(longestMs * (0.2 + Math.random() * 0.8), Math.max((deadline - now()) / 2, 10));
}
