package io.github.holdfastgo.testing;

import io.github.holdfastgo.HoldfastClient;
import io.github.holdfastgo.internal.ClientAccess;

/**
 * A client for tests, which keeps its locks and results in memory and needs no daemon.
 *
 * <p>It is the real client on an in-memory store, so waits, reentrancy, hold times and errors are
 * the same. It does not detect deadlocks between threads, and discards job records. Each instance
 * has its own store.
 */
public final class FakeClient extends HoldfastClient {
  private final MemoryDaemon daemon;

  /** Creates a client with the default settings. */
  public FakeClient() {
    this(builder());
  }

  /** Creates a client with the builder's prefix, label, logger, listeners and codec. */
  public FakeClient(Builder builder) {
    this(builder, new MemoryDaemon());
  }

  private FakeClient(Builder builder, MemoryDaemon daemon) {
    super(builder, daemon::handle);
    this.daemon = daemon;
  }

  /**
   * Takes the named lock away from its holders, whose leases are lost when this returns. An
   * election's lock is "leader/" + name, and an idempotency key's is "once/" + key.
   */
  public void lose(String name) {
    Runnable reportEvents;
    // The monitor keeps a waiter from being granted the lock in between, and losing it too.
    synchronized (daemon) {
      daemon.removeHolders(prefix() + name);
      reportEvents = ClientAccess.get().loseLeases(this, name);
    }
    reportEvents.run();
  }
}
