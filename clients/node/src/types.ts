/// <reference types="node" preserve="true" />
import type { SecureContextOptions } from "node:tls";

/** The options of the `Client` constructor. */
export interface ClientOptions {
  /** The secret to send with every request. */
  accessToken?: string;
  /** Settings for https URLs, such as `ca`, `cert` and `key`. */
  tls?: SecureContextOptions;
  /** The time allowed for one request to one daemon, in addition to any wait. The default is 5,000. */
  timeoutMs?: number;
}

export interface CommonOptions {
  /** How long to wait while the lock is held or unavailable. Zero tries once. The default is unlimited. */
  waitMs?: number;
  /** How long the lock outlives a crashed holder or a blocked event loop. The default is the daemon's `--ttl`. */
  ttlMs?: number;
  /** The holder name shown by the CLI and the console. The default has the host name and process ID. */
  label?: string;
  /** Cancels the wait. After the grant it aborts the callback's signal, but does not release the lock. */
  signal?: AbortSignal;
}

/** The options of `withLock` and `acquire`. */
export interface LockOptions extends CommonOptions {
  /** Acquire a read lock, which excludes only exclusive holders. */
  shared?: boolean;
  /** The number of concurrent holders, by default 1. All callers must use the same limit. */
  limit?: number;
  /** Keep the lock taken for this long after the grant, even if it is released sooner. */
  holdAtLeastMs?: number;
}

/** The options of `once`. */
export interface OnceOptions extends CommonOptions {
  /** The input. Reusing the key with another payload rejects with `ConflictError`. */
  payload?: string | Uint8Array;
  /** How long to keep the result. The default is 24 hours. */
  retentionMs?: number;
  /** Reject with `ConflictError` instead of repeating an interrupted run. */
  atMostOnce?: boolean;
  /** The access token's prefix, if it has one. */
  prefix?: string;
}

/** A held lock, which is renewed in the background until it is released or lost. */
export interface Lease {
  /** The lock name. */
  readonly name: string;
  /** The fencing token, which increases with every grant. It is 0 if the store has no fencing. */
  readonly token: bigint;
  /** Aborts with a `LostError` when the lease is lost or released. A blocked event loop delays that. */
  readonly signal: AbortSignal;
  /** Whether the lease is neither lost nor released. This reads the clock and sends no request. */
  readonly valid: boolean;
  /** Throws `LostError` unless the lease is valid. Call this before each side effect. */
  check(): void;
  /**
   * Releases the lock. Further calls do nothing.
   *
   * @throws `LostError` if the lease had been lost, or `UnavailableError` if the lock is left to expire.
   */
  release(): Promise<void>;
  /** Like `release`, but does not throw `UnavailableError`. */
  [Symbol.asyncDispose](): Promise<void>;
}

/** A callback that runs under a lock. It should stop when `signal` aborts. */
export type Work<T> = (signal: AbortSignal, lease: Lease) => T | PromiseLike<T>;
