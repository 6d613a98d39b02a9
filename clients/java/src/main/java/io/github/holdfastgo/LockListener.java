package io.github.holdfastgo;

/** Observes a client's waits and holds; see {@link HoldfastClient.Builder#onEvent}. */
@FunctionalInterface
public interface LockListener {
  /**
   * Handles an event. It runs on the thread that acquires or releases the lock, except that a loss
   * may be reported on one of the client's own. It must be thread-safe, and should neither block
   * nor take locks from the client. Whatever it throws is logged and otherwise ignored.
   */
  void onEvent(LockEvent event);
}
