import { setTimeout as sleep } from "node:timers/promises";
import { now, retryDelay } from "./clock.js";
import { HoldfastError, LostError, UnavailableError } from "./errors.js";
import type { Request } from "./options.js";
import { CLEANUP_TIMEOUT_MS, type Json, mayHaveTakenEffect, type Transport } from "./transport.js";
import type { Lease } from "./types.js";

// Timers stop during system suspend, so the clock is read at least this often.
const MAX_SLEEP_MS = 1000;
const MIN_RENEWAL_TIMEOUT_MS = 100;

/** A confirmation of a lease. The deadline is a reading of `now()`. */
interface Grant {
  id: string;
  token: bigint;
  ttlMs: number;
  deadline: number;
}

export function parseGrant({ id, token, ttl_ms: ttlMs, waited_ms: waited }: Json, sent: number): Grant {
  if (typeof id !== "string" || typeof token !== "string" || typeof ttlMs !== "number" || typeof waited !== "number") {
    throw new HoldfastError("the response contains no lease; check that the URL points to holdfastd");
  }
  return { id, token: BigInt(token), ttlMs, deadline: Math.min(sent + waited, now()) + ttlMs };
}

/** Renews and releases a granted lock. clients/README.md specifies the behavior. */
export class Hold implements Lease {
  readonly #controller = new AbortController();
  readonly name: string;
  readonly token: bigint;
  readonly signal: AbortSignal = this.#controller.signal;
  readonly #transport: Transport;
  readonly #holdUntil: number;
  #grant: Grant;
  #renewalError: unknown;
  #released: Promise<unknown> | undefined;

  constructor(transport: Transport, request: Request, grant: Grant) {
    this.name = request.name;
    this.token = grant.token;
    this.#transport = transport;
    this.#holdUntil = now() + (request.fields.hold_at_least_ms ?? 0);
    this.#grant = grant;
    void this.#keepAlive();
  }

  get valid(): boolean {
    if (now() >= this.#grant.deadline) this.#end("was lost: it was not renewed in time", this.#renewalError);
    return !this.signal.aborted;
  }

  check(): void {
    if (!this.valid) throw this.signal.reason;
  }

  async release(): Promise<void> {
    if (this.#released) {
      await this.#released;
      return;
    }
    // Abort listeners may call release, so they must not run before #released is set.
    const result = Promise.resolve().then(() => this.#release());
    this.#released = result.catch(() => {});
    await result;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    try {
      await this.release();
    } catch (error) {
      if (!(error instanceof UnavailableError)) throw error;
    }
  }

  /** Records the outcome of an idempotent run, which releases its lock. It retries until the deadline. */
  async finish(outcome: Json): Promise<void> {
    this.#released ??= Promise.resolve();
    this.#end("was released");
    const { id, deadline } = this.#grant;
    for (;;) {
      try {
        await this.#transport.call("/v1/once/finish", { id, ...outcome });
        return;
      } catch (error) {
        if (!(error instanceof UnavailableError) || now() >= deadline) throw error;
        await sleep(retryDelay(deadline));
      }
    }
  }

  #end(how: string, cause?: unknown): void {
    if (this.signal.aborted) return;
    this.#controller.abort(new LostError(`lock "${this.name}" ${how}`, cause ? { cause } : {}));
  }

  async #keepAlive(): Promise<void> {
    const pause = (ms: number) => sleep(ms, undefined, { ref: false, signal: this.signal }).catch(() => {});
    while (this.valid) {
      const { deadline, ttlMs } = this.#grant;
      const idle = deadline - (ttlMs * 2) / 3 - now();
      if (idle > 0) {
        await pause(Math.min(idle, MAX_SLEEP_MS));
      } else {
        await this.#transport.failover((url) => this.#renew(url)).catch(() => pause(retryDelay(deadline)));
      }
    }
  }

  async #renew(url: string): Promise<void> {
    if (!this.valid) return;
    const sent = now();
    const remaining = this.#grant.deadline - sent;
    const timeoutMs = Math.min(this.#transport.timeoutMs, remaining, Math.max(remaining / 2, MIN_RENEWAL_TIMEOUT_MS));
    try {
      const response = await this.#transport.post(`${url}/v1/renew`, { id: this.#grant.id }, timeoutMs, this.signal);
      if (this.valid) this.#grant = parseGrant(response, sent);
      this.#renewalError = undefined;
    } catch (cause) {
      if (cause instanceof LostError) return this.#end("was lost: it expired or was forcibly released");
      this.#renewalError = cause;
      throw new UnavailableError("the renewal failed", { cause }); // whatever the cause, another daemon may succeed
    }
  }

  async #release(): Promise<void> {
    if (!this.valid) {
      await this.#sendRelease(CLEANUP_TIMEOUT_MS).catch(() => {}); // the store may still have the hold
      throw this.signal.reason;
    }
    this.#end("was released");
    await this.#sendRelease(this.#transport.timeoutMs);
  }

  #sendRelease(timeoutMs: number): Promise<void> {
    let maybeReleased = false;
    return this.#transport.failover(async (url) => {
      const body = { id: this.#grant.id, delay_ms: Math.max(0, Math.ceil(this.#holdUntil - now())) };
      try {
        await this.#transport.post(`${url}/v1/release`, body, timeoutMs);
      } catch (error) {
        if (error instanceof UnavailableError) maybeReleased ||= mayHaveTakenEffect(error);
        if (!(error instanceof LostError)) throw error;
        if (!maybeReleased) throw new LostError(`lock "${this.name}" was lost before its release`, error);
      }
    });
  }
}
