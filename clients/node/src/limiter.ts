// The bound on requests in flight, each of which takes a connection. The Python and Java clients follow the same rules:
// https://github.com/holdfast-go/holdfast/blob/main/docs/development/decisions/026-client-waits.md.

import { now } from "./clock.js";
import { UnavailableError } from "./errors.js";
import { isOutage } from "./network.js";
import { Queue } from "./queue.js";
import type { Signal } from "./signals.js";

/** The limit for each of a limiter's queues. */
export const MAX_IN_FLIGHT = 64;

// How long a moving queue can extend a call's deadline. Under a lasting overload, the queue would grow without end.
const MAX_EXTENSION_MS = 60_000;

/** Where a call queues, and for how long. */
export interface Admission {
  /** Each queue has its own permits. In an outage, retries keep theirs for long, and a job cannot wait for one. */
  queue?: "ordinary" | "retries" | "jobs";
  /** A queue serves its groups round-robin, so a call does not wait for the whole backlog of another group. */
  group?: string;
  /** When to give up, as a reading of `now()`. The default is the client's timeout from now. */
  deadline?: number;
  /** Give up at the deadline even if the calls ahead are being served. */
  strict?: boolean;
  signal?: Signal;
}

export class Limiter {
  readonly #queues = {
    ordinary: new Queue(MAX_IN_FLIGHT),
    retries: new Queue(MAX_IN_FLIGHT),
    jobs: new Queue(MAX_IN_FLIGHT),
  };
  readonly #timeoutMs: number;
  readonly #poolSetting: string | undefined;
  #servedAt = -Infinity; // when an attempt last ended without UnavailableError
  #outageAt = -Infinity; // when one last met an outage
  #answeredAt = -Infinity; // when one last met anything else
  #pause: { error: UnavailableError; at: number } | undefined; // the latest that one has met

  constructor(timeoutMs: number, poolSetting: string | undefined) {
    this.#timeoutMs = timeoutMs;
    this.#poolSetting = poolSetting;
  }

  /** Waits for a permit, which the caller must dispose. It rejects with `UnavailableError` if none comes in time. */
  async admit({ queue = "ordinary", group, deadline = 0, strict = false, signal }: Admission): Promise<Disposable> {
    const entered = now();
    const currentDeadline = () => {
      if (strict) return deadline;
      // A burst on a healthy store must not fail, so the timeout starts over whenever a call is served.
      const movedAt = Math.min(Math.max(this.#servedAt, entered), entered + MAX_EXTENSION_MS);
      return Math.max(deadline, movedAt + this.#timeoutMs);
    };
    const admitted = await this.#queues[queue].enter(currentDeadline, signal, { group });
    if (!admitted) {
      signal?.throwIfAborted();
      throw this.#notAdmitted(Math.round(now() - entered));
    }
    return { [Symbol.dispose]: () => this.#queues[queue].leave() };
  }

  /** Notes how an admitted call's attempt ends, for the calls that are queued behind it. */
  async observe<T>(attempt: Promise<T>, signal: Signal | undefined): Promise<T> {
    try {
      const result = await attempt;
      this.#record(undefined);
      return result;
    } catch (error) {
      if (!signal?.aborted) this.#record(error);
      throw error;
    }
  }

  #record(error: unknown): void {
    if (isOutage(error)) {
      this.#outageAt = now();
      return;
    }
    const refused = error instanceof UnavailableError;
    this.#answeredAt = now();
    if (refused && error.paused) this.#pause = { error, at: now() };
    if (!refused) this.#servedAt = this.#answeredAt;
  }

  /** Returns the error of a call that got no permit. It is an outage only if the calls ahead met nothing else. */
  #notAdmitted(waitedMs: number): UnavailableError {
    const recently = now() - this.#timeoutMs;
    if (this.#pause && this.#pause.at >= recently) return this.#pause.error;
    if (this.#answeredAt >= recently || this.#outageAt < recently) return this.refusal(waitedMs);
    return new UnavailableError(`the ${MAX_IN_FLIGHT} requests ahead of this one are failing or get no response`);
  }

  /** Returns the error for a call that has found the client too busy. */
  refusal(waitedMs: number): UnavailableError {
    const otherRemedy = this.#poolSetting ? `raise ${this.#poolSetting} in the store's URL` : "let them wait longer";
    return new UnavailableError(
      `the client had ${MAX_IN_FLIGHT} requests in flight for ${waitedMs} ms; if the daemon is up, make ` +
        `fewer calls at a time, or ${otherRemedy}`,
      { code: "refused" }, // the daemon may be granting locks, so this must not pass for an outage
    );
  }
}
