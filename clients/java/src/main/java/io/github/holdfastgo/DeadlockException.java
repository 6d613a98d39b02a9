package io.github.holdfastgo;

import java.util.List;

/**
 * The wait was part of a cycle of waits, and was chosen to break it. Release all of the thread's
 * locks before trying again.
 */
public final class DeadlockException extends HoldfastException {
  private static final long serialVersionUID = 1;

  private final String[] cycle;

  /** Creates an exception with an empty cycle. */
  public DeadlockException(String message) {
    this(message, List.of());
  }

  /** Creates an exception with a {@link #cycle}. */
  public DeadlockException(String message, List<String> cycle) {
    super(message, 409, null);
    this.cycle = cycle.toArray(String[]::new);
  }

  /** Returns the lock names, from the one that the thread asked for to one that it holds. */
  public List<String> cycle() {
    return List.of(cycle);
  }
}
