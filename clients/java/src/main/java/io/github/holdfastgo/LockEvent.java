package io.github.holdfastgo;

import java.time.Duration;
import java.util.Optional;

/**
 * A step in a wait for a lock or in a hold on it, as passed to a {@link LockListener}.
 *
 * <p>Each {@code WAITING} is followed by exactly one of {@code ACQUIRED}, {@code FAILED} and {@code
 * REPLAYED}, and each {@code ACQUIRED} by exactly one of {@code RELEASED} and {@code LOST}. A call
 * has no events if it reenters a lock, would deadlock with its own thread, has an argument that the
 * client rejects, or finds the client closed. An event contains no handle or other secret.
 */
public final class LockEvent {
  /** What has happened. A later release may add values, so ignore those that you do not know. */
  public enum Type {
    /** A call has begun to wait for the lock, which may be free. */
    WAITING,
    /** The wait has ended with a grant, or a handle has been adopted. */
    ACQUIRED,
    /** The wait has ended with an error. That includes an attempt that found the lock held. */
    FAILED,
    /** The wait has ended with the stored result of an idempotency key. */
    REPLAYED,
    /**
     * The holder has released or detached the lock. An error means that the request has failed and
     * the lock is left to expire, unless it is a {@link HeldTooLongException}.
     */
    RELEASED,
    /** The lock has ended before its release, or its run could not be recorded. */
    LOST
  }

  private final Type type;
  private final String name;
  private final long token;
  private final Duration duration;
  private final Throwable error;

  LockEvent(Type type, String name, long token, Duration duration, Throwable error) {
    this.type = type;
    this.name = name;
    this.token = token;
    this.duration = duration;
    this.error = error;
  }

  /** Returns what has happened. */
  public Type type() {
    return type;
  }

  /**
   * Returns the lock name, without the client's prefix. An election's is "leader/" + name, and an
   * idempotency key's is "once/" + key.
   */
  public String name() {
    return name;
  }

  /** Returns the fencing token, or 0 before the grant or if the store has no fencing. */
  public long token() {
    return token;
  }

  /**
   * Returns the length of the wait or the hold that this event ends, or zero for {@code WAITING}. A
   * wait includes the time in the client's own queue.
   */
  public Duration duration() {
    return duration;
  }

  /**
   * Returns why the wait failed, the lock was lost, or the request to release it or to record its
   * run failed. After a successful release, it is a {@link HeldTooLongException} if the maximum
   * hold time had elapsed.
   */
  public Optional<Throwable> error() {
    return Optional.ofNullable(error);
  }

  @Override
  public String toString() {
    return "LockEvent[type=%s, name=%s, token=%d, duration=%s, error=%s]"
        .formatted(type, name, token, duration, error);
  }
}
