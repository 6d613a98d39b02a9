import { setTimeout } from "node:timers/promises";

interface Subscription {
  callbacks: Set<() => void>;
  listener(): void;
}

const subscriptions = new WeakMap<AbortSignal, Subscription>();

/**
 * Calls `callback` when `signal` aborts, or at once if it already has, unless the result is disposed first. All
 * callbacks share one listener, because Node.js warns about a signal with more than ten.
 */
export function onAbort(signal: AbortSignal | undefined, callback: () => void): Disposable {
  if (signal?.aborted) callback();
  if (!signal || signal.aborted) return { [Symbol.dispose]() {} };

  const { callbacks, listener } = subscriptions.get(signal) ?? subscribe(signal);
  callbacks.add(callback);
  return {
    [Symbol.dispose]() {
      callbacks.delete(callback);
      if (callbacks.size > 0) return;
      signal.removeEventListener("abort", listener);
      subscriptions.delete(signal);
    },
  };
}

function subscribe(signal: AbortSignal): Subscription {
  const callbacks = new Set<() => void>();
  const subscription = { callbacks, listener: () => callbacks.forEach((callback) => callback()) };
  signal.addEventListener("abort", subscription.listener);
  subscriptions.set(signal, subscription);
  return subscription;
}

/**
 * Returns a signal that aborts with the first of `sources`, until it is disposed. `AbortSignal.any` cannot be disposed,
 * and in Node.js 20 leaks memory for as long as a source lives.
 */
export function anySignal(...sources: (AbortSignal | undefined)[]): { signal: AbortSignal } & Disposable {
  const controller = new AbortController();
  const links = sources.map((source) => onAbort(source, () => controller.abort(source?.reason)));
  return { signal: controller.signal, [Symbol.dispose]: () => links.forEach((link) => link[Symbol.dispose]()) };
}

/** Waits until `promise` settles, but at most for the given time. It never rejects. */
export async function waitAtMost(ms: number, promise: Promise<unknown>): Promise<void> {
  const timer = new AbortController();
  await Promise.race([promise, setTimeout(ms, undefined, { signal: timer.signal })]).catch(() => {});
  timer.abort();
}
