import { setTimeout as sleep } from "node:timers/promises";
import { now, retryDelay } from "./clock.js";
import { HeldError, UnavailableError } from "./errors.js";
import { Hold, parseGrant } from "./hold.js";
import type { Request } from "./options.js";
import { CLEANUP_TIMEOUT_MS, type Json, mayHaveTakenEffect, type Transport } from "./transport.js";

// The longest wait in one request, so that a hung daemon is noticed before the queue entry expires.
const MAX_POLL_MS = 5000;
// The delays before a failed cleanup is retried.
const RETRY_DELAYS_MS = [1000, 2000, 4000, 8000, 16_000, 32_000];

/** The lock, or the stored result of an idempotent run. */
type Outcome = Hold | { result: unknown };

/** One wait for a lock. */
export class Acquisition {
  readonly #transport: Transport;
  readonly #request: Request;
  readonly #end: number;
  #attempts = 0;
  #unanswered = false; // a request got no response, and so may still reach a daemon

  constructor(transport: Transport, request: Request) {
    this.#transport = transport;
    this.#request = request;
    this.#end = now() + request.waitMs;
  }

  /** Waits for the outcome, and leaves the queue unless that is the lock. */
  async run(): Promise<Outcome> {
    const { signal, waitMs } = this.#request;
    signal?.throwIfAborted();
    try {
      const outcome = await this.#wait();
      if (!(outcome instanceof Hold) && this.#attempts > 1) await this.#leaveQueue();
      return outcome;
    } catch (error) {
      if (signal?.aborted) {
        await Promise.race([this.#leaveQueue(), sleep(CLEANUP_TIMEOUT_MS, undefined, { ref: false })]);
        throw signal.reason;
      }
      if (waitMs > 0 || this.#attempts > 1 || !(error instanceof HeldError)) await this.#leaveQueue();
      throw error;
    }
  }

  async #wait(): Promise<Outcome> {
    const { name, fields, signal, waitMs } = this.#request;
    const scheduled = waitMs === 0 && (fields.hold_at_least_ms ?? 0) > 0;
    let warned = false;
    for (;;) {
      try {
        return await this.#transport.failover((url) => this.#attempt(url));
      } catch (error) {
        // No host can run a scheduled job during a pause, so giving up would skip the run.
        const postponed = scheduled && error instanceof UnavailableError && error.paused;
        const end = postponed ? Infinity : this.#end;
        if (signal?.aborted || now() >= end) throw error;
        if (error instanceof HeldError) continue;
        if (!(error instanceof UnavailableError)) throw error;
        // Otherwise an unlimited wait with a wrong URL would hang silently.
        if (end === Infinity && !warned) {
          process.emitWarning(`lock "${name}" is unavailable, retrying: ${error.message}`, "HoldfastWarning");
          warned = true;
        }
        await sleep(retryDelay(end), undefined, { signal });
      }
    }
  }

  async #attempt(url: string): Promise<Outcome> {
    this.#attempts++;
    const { path, fields, signal } = this.#request;
    const sent = now();
    // A free lock costs the daemon less if the request does not wait.
    const maxWaitMs = this.#attempts === 1 ? 0 : Math.min(MAX_POLL_MS, (fields.ttl_ms ?? Infinity) / 3);
    const waitMs = Math.ceil(Math.max(0, Math.min(this.#end - sent, maxWaitMs)));
    const timeoutMs = waitMs + this.#transport.timeoutMs;
    const body = { ...fields, wait_ms: waitMs, unanswered: this.#unanswered };
    let response: Json;
    try {
      response = await this.#transport.post(url + path, body, timeoutMs, signal);
    } catch (error) {
      if (signal?.aborted || (error instanceof UnavailableError && mayHaveTakenEffect(error))) this.#unanswered = true;
      throw error;
    }
    if (path === "/v1/once/begin" && response.state === "done") return { result: response.result };
    const grant = parseGrant((response.lease ?? response) as Json, sent);
    if (grant.deadline - now() <= grant.ttlMs / 3) {
      throw new UnavailableError(`the grant from ${url} arrived too late to be renewed; use a longer TTL`);
    }
    return new Hold(this.#transport, this.#request, grant);
  }

  /** Releases by request ID. If no daemon is available, it retries without keeping the process alive. */
  async #leaveQueue(retries = 0): Promise<void> {
    const { name, fields } = this.#request;
    const body = { name, limit: fields.limit, request_id: fields.request_id, unanswered: this.#unanswered };
    try {
      await this.#transport.call("/v1/release", body, CLEANUP_TIMEOUT_MS);
    } catch (error) {
      // Unless a request went unanswered, all that can be left is a queue entry, which soon expires.
      const delayMs = RETRY_DELAYS_MS[retries];
      if (error instanceof UnavailableError && this.#unanswered && delayMs !== undefined) {
        setTimeout(() => void this.#leaveQueue(retries + 1), delayMs).unref();
      }
    }
  }
}
