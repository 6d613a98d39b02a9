import { now } from "./clock.js";
import type { Signal } from "./signals.js";

// A longer delay overflows setTimeout.
const MAX_TIMER_MS = 2 ** 31 - 1;

interface Waiter {
  readonly label: string;
  readonly arrived: number;
  wake(admitted: boolean): void;
}

/** Admits a limited number of callers at a time, in arrival order. */
export class Queue {
  readonly waiters = new Set<Waiter>();
  readonly #capacity: number;
  #admitted = 0;

  constructor(capacity: number) {
    this.#capacity = capacity;
  }

  get idle(): boolean {
    return this.#admitted === 0;
  }

  /**
   * Resolves to true once the caller is admitted; it must then call `leave`. Resolves to false if the timeout elapses,
   * the signal aborts or `dismiss` is called first.
   */
  async enter(timeoutMs: number, signal: Signal | undefined, label = ""): Promise<boolean> {
    if (this.#admitted < this.#capacity) {
      this.#admitted++;
      return true;
    }
    let waiter!: Waiter;
    const woken = new Promise<boolean>((resolve) => {
      const wake = (admitted: boolean) => {
        this.waiters.delete(waiter);
        clearTimeout(timer);
        resolve(admitted);
      };
      const timer = setTimeout(wake, Math.min(timeoutMs, MAX_TIMER_MS), false);
      waiter = { label, arrived: now(), wake };
    });
    this.waiters.add(waiter);
    using _ = signal?.onAbort(() => waiter.wake(false));
    return await woken;
  }

  /** Passes the caller's admission to the first waiter. */
  leave(): void {
    const [next] = this.waiters;
    if (next) {
      next.wake(true);
    } else {
      this.#admitted--;
    }
  }

  /** Sends all waiters away without admitting them. */
  dismiss(): void {
    for (const waiter of this.waiters) waiter.wake(false);
  }
}
