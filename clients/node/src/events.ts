import { AsyncResource } from "node:async_hooks";
import { inspect } from "node:util";
import { now } from "./clock.js";
import type { EventHook, LockEvent, LockEventType } from "./types.js";

/** Reports the events of one wait, and of the hold that may follow it. It drops whatever comes after the last one. */
export class Reporter {
  readonly #hook: EventHook;
  readonly #warn: (message: string) => void;
  readonly #name: string;
  // A loss is noticed in the background, and a release can come from anywhere, but their spans belong to the caller.
  readonly #callerContext = new AsyncResource("holdfast.events");
  #token = 0n;
  #since: number; // when the wait or the hold began
  #ended = false;

  /** Reports `waiting`, for a wait that began at the given reading of `now()`. */
  constructor(hook: EventHook, warn: (message: string) => void, name: string, since: number) {
    this.#hook = hook;
    this.#warn = warn;
    this.#name = name;
    this.#since = since;
    this.#emit("waiting", 0);
  }

  acquired(token: bigint): void {
    const waitBegan = this.#since;
    this.#since = now();
    this.#token = token;
    this.#emit("acquired", this.#since - waitBegan);
  }

  /** Reports the end of a wait that got no lock, or the end of the hold. */
  end(type: "failed" | "replayed" | "released" | "lost", error?: unknown): void {
    if (this.#ended) return;
    this.#ended = true;
    this.#emit(type, now() - this.#since, error);
  }

  #emit(type: LockEventType, durationMs: number, error?: unknown): void {
    const event = new Event(type, this.#name, this.#token, durationMs, error);
    const logFailure = (failure: unknown) => this.#warn(`onEvent failed for the event "${type}": ${inspect(failure)}`);
    try {
      const result = this.#callerContext.runInAsyncScope(this.#hook, undefined, event);
      if (result !== undefined) Promise.resolve(result).catch(logFailure);
    } catch (failure) {
      logFailure(failure);
    }
  }
}

class Event implements LockEvent {
  constructor(
    readonly type: LockEventType,
    readonly name: string,
    readonly token: bigint,
    readonly durationMs: number,
    readonly error: unknown,
  ) {}

  /** `JSON.stringify` cannot encode a bigint. */
  toJSON(): object {
    return { ...this, token: String(this.token) };
  }
}
