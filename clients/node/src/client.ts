import { types } from "node:util";
import { Acquisition } from "./acquisition.js";
import { ConflictError, HoldfastError, NoEffectError } from "./errors.js";
import { Hold } from "./hold.js";
import { checkKeys, lockRequest, onceRequest } from "./options.js";
import { Transport } from "./transport.js";
import type { ClientOptions, Lease, LockOptions, OnceOptions, Work } from "./types.js";

const MAX_RESULT_BYTES = 8 << 20;

type WorkArgs<Options, T> = [work: Work<T>] | [options: Options, work: Work<T>];

/** A client for the Holdfast daemon. It connects on first use and does not need to be closed. */
export class Client {
  readonly #transport: Transport;

  /** @param urls One or more daemons on the same store, in order of preference. */
  constructor(urls: string | readonly string[] = "http://127.0.0.1:4653", options: ClientOptions = {}) {
    this.#transport = new Transport([urls].flat(), options);
  }

  /**
   * Acquires the named lock, calls `work`, and releases the lock when `work` settles. Resolves to its result.
   *
   * @throws The errors of {@link acquire}, the error from `work`, or `LostError` if the lease was lost meanwhile.
   */
  withLock<T>(name: string, work: Work<T>): Promise<T>;
  withLock<T>(name: string, options: LockOptions, work: Work<T>): Promise<T>;
  async withLock<T>(name: string, ...args: WorkArgs<LockOptions, T>): Promise<T> {
    const [options, work] = splitArgs(args);
    const lease = await this.acquire(name, options);
    let result: T;
    try {
      result = await runWork(work, lease, options.signal);
    } catch (error) {
      await lease.release().catch(() => {});
      throw error;
    }
    await lease[Symbol.asyncDispose]();
    return result;
  }

  /**
   * Waits for the named lock and resolves to a lease that the caller must release. The lease does not keep the process
   * alive.
   *
   * @throws `HeldError` or `UnavailableError` when `waitMs` elapses, `HoldfastError` if the request is rejected, or the
   * reason of `options.signal`.
   */
  async acquire(name: string, options: LockOptions = {}): Promise<Lease> {
    return (await new Acquisition(this.#transport, lockRequest(name, options)).run()) as Hold;
  }

  /**
   * Calls `work` under a lock unless `key` has a stored result. Every call, including the first, resolves to the result
   * as decoded from JSON: a `Date` becomes a string and `undefined` becomes `null`.
   *
   * @throws The errors of {@link acquire}, the error from `work`, `ConflictError` if the key can be neither run nor
   * replayed, and `LostError` or `UnavailableError` if the result could not be stored.
   */
  once<T>(key: string, work: Work<T>): Promise<T>;
  once<T>(key: string, options: OnceOptions, work: Work<T>): Promise<T>;
  async once<T>(key: string, ...args: WorkArgs<OnceOptions, T>): Promise<T> {
    const [options, work] = splitArgs(args);
    const outcome = await new Acquisition(this.#transport, onceRequest(key, options)).run();
    if (!(outcome instanceof Hold)) return outcome.result as T;
    let result: T;
    try {
      result = await runWork(work, outcome, options.signal);
    } catch (error) {
      await (error instanceof NoEffectError ? outcome.finish({ no_effect: true }) : outcome.release()).catch(() => {});
      throw error;
    }
    return (await storeResult(outcome, result)) as T;
  }

  /**
   * Erases the record of an idempotency key, if any, so that it can run again.
   *
   * @throws `UnavailableError` if no daemon responds.
   */
  async forget(key: string, options: Pick<OnceOptions, "prefix"> = {}): Promise<void> {
    checkKeys(options, ["prefix"]);
    await this.#transport.call("/v1/once/forget", { key, prefix: options.prefix });
  }
}

function splitArgs<Options, T>(args: WorkArgs<Options, T>): [Partial<Options>, Work<T>] {
  const [options, work] = args.length === 1 ? [undefined, args[0]] : args;
  if (typeof work !== "function" || types.isGeneratorFunction(work)) {
    throw new TypeError("the last argument must be the callback, and cannot be a generator");
  }
  return [options ?? {}, work];
}

/** Calls `work` with a signal that aborts when the lease ends or the caller's signal aborts. */
async function runWork<T>(work: Work<T>, lease: Lease, caller: AbortSignal | undefined): Promise<T> {
  lease.check();
  const controller = new AbortController();
  const cancel = () => controller.abort(caller?.reason);
  lease.signal.addEventListener("abort", () => controller.abort(lease.signal.reason));
  caller?.addEventListener("abort", cancel);
  if (caller?.aborted) cancel();
  // Keep the process alive even if the callback is waiting only for the signal.
  const keepAlive = setInterval(() => {}, 60_000);
  try {
    return await work(controller.signal, lease);
  } catch (error) {
    // Node's APIs wrap the signal's reason in an AbortError.
    const aborted = controller.signal.aborted && (error as Error | undefined)?.name === "AbortError";
    throw aborted ? controller.signal.reason : error;
  } finally {
    clearInterval(keepAlive);
    caller?.removeEventListener("abort", cancel);
  }
}

/** Finishes a run and returns its result as later callers will see it. */
async function storeResult(hold: Hold, value: unknown): Promise<unknown> {
  try {
    const encoded = JSON.stringify(value ?? null);
    const size = Buffer.byteLength(encoded);
    if (size > MAX_RESULT_BYTES) throw new RangeError(`${size} bytes exceed the limit of ${MAX_RESULT_BYTES}`);
    const result: unknown = JSON.parse(encoded);
    await hold.finish({ result });
    return result;
  } catch (cause) {
    if (cause instanceof HoldfastError && ![400, 413, 422].includes(cause.status ?? 0)) throw cause;
    await hold.finish({ unencodable: true });
    const message = `"${hold.name}" ran, but its result cannot be stored: ${cause}`;
    throw new ConflictError(message, { code: "unencodable", cause });
  }
}
