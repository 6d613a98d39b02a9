package io.github.holdfastgo;

import java.time.Duration;

/** A holder or waiter of a lock. It is immutable. */
public final class Contender {
  private final String owner;
  private final String label;
  private final long token;
  private final Duration age;
  private final boolean released;

  Contender(String owner, String label, long token, Duration age, boolean released) {
    this.owner = owner;
    this.label = label;
    this.token = token;
    this.age = age;
    this.released = released;
  }

  /**
   * Returns its ID for {@link HoldfastClient#forceRelease}. That is empty if the access token may
   * not see it, or for a thread that waits in this client's local queue.
   */
  public String owner() {
    return owner;
  }

  /** Returns its human-readable name. */
  public String label() {
    return label;
  }

  /** Returns its fencing token, or 0 for a waiter or if the store has no fencing. */
  public long token() {
    return token;
  }

  /** Returns the time since it asked for the lock, including any wait. */
  public Duration age() {
    return age;
  }

  /**
   * Reports whether this holder has finished, and the lock is only waiting out a minimum hold time
   * or a release delay.
   */
  public boolean released() {
    return released;
  }

  @Override
  public String toString() {
    return "Contender[owner=%s, label=%s, token=%d, age=%s, released=%b]"
        .formatted(owner, label, token, age, released);
  }
}
