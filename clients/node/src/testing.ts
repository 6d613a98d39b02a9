import { Client, NETWORK } from "./client.js";
import { MemoryDaemon } from "./memory.js";
import type { ClientOptions } from "./types.js";

/**
 * A `Client` whose locks and idempotency records are in memory, for tests. It is the real client on a simulated daemon,
 * so every method and option works. Each instance has its own locks. It does not detect deadlocks between callers,
 * expire idempotency records or keep job records. It does remember in which periods a job has succeeded.
 */
export class FakeClient extends Client {
  readonly #daemon: MemoryDaemon;

  constructor(options: Pick<ClientOptions, "prefix" | "logger" | "onEvent"> = {}) {
    const daemon = new MemoryDaemon();
    super(undefined, { ...options, [NETWORK]: daemon } as ClientOptions);
    this.#daemon = daemon;
  }

  /**
   * Takes the named lock from its holders, whose signals abort with `LockLostError` before this method returns. The
   * lock of an election is `leader/NAME`, and that of an idempotent run `once/KEY`. A free lock is left alone.
   */
  lose(name: string): void {
    this.#daemon.evictHolders(this.session.prefix + name);
    for (const hold of [...this.session.holds]) {
      if (hold.name === name) hold.lose("the test took it away");
    }
  }
}
