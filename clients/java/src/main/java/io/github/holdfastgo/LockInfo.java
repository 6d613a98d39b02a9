package io.github.holdfastgo;

import java.time.Duration;
import java.util.List;
import java.util.Optional;

/** The state of a lock when it was inspected. It is immutable. */
public final class LockInfo {
  /** A time in which the store grants no locks, as after a restart or failover. */
  public static final class Pause {
    private final String reason;
    private final Duration remaining; // null if it is unknown

    Pause(String reason, Duration remaining) {
      this.reason = reason;
      this.remaining = remaining;
    }

    /** Returns a human-readable explanation. */
    public String reason() {
      return reason;
    }

    /** Returns how much longer the pause should last, if the store knows. */
    public Optional<Duration> remaining() {
      return Optional.ofNullable(remaining);
    }

    @Override
    public String toString() {
      return "Pause[reason=" + reason + ", remaining=" + remaining + "]";
    }
  }

  private final String name;
  private final List<Contender> holders;
  private final List<Contender> waiters;
  private final Pause pause; // null if there is none

  LockInfo(String name, List<Contender> holders, List<Contender> waiters, Pause pause) {
    this.name = name;
    this.holders = List.copyOf(holders);
    this.waiters = List.copyOf(waiters);
    this.pause = pause;
  }

  /** Returns the lock name, without the client's prefix. */
  public String name() {
    return name;
  }

  /**
   * Returns the holders, including those that have {@link Contender#released}. An empty list means
   * that the lock is free, unless the store is {@link #paused}.
   */
  public List<Contender> holders() {
    return holders;
  }

  /** Returns the waiters in the store's queue, and then those in this client's local queue. */
  public List<Contender> waiters() {
    return waiters;
  }

  /**
   * Returns the store's current pause, if there is one. During a pause, a lock without holders may
   * still be in use, because the store may have lost their record.
   */
  public Optional<Pause> paused() {
    return Optional.ofNullable(pause);
  }

  @Override
  public String toString() {
    return "LockInfo[name=%s, holders=%s, waiters=%s, paused=%s]"
        .formatted(name, holders, waiters, pause);
  }
}
