package io.github.holdfastgo;

import java.time.Duration;

/** Immutable options for acquiring a lock. Durations are rounded up to milliseconds. */
public final class LockOptions {
  final long waitMillis;
  final long ttlMillis; // 0 selects the daemon's default
  final int limit; // -1 for a shared lock
  final String label;
  final long holdAtLeastMillis;
  final boolean autoRenew;

  private LockOptions(
      long waitMillis,
      long ttlMillis,
      int limit,
      String label,
      long holdAtLeastMillis,
      boolean autoRenew) {
    this.waitMillis = waitMillis;
    this.ttlMillis = ttlMillis;
    this.limit = limit;
    this.label = label;
    this.holdAtLeastMillis = holdAtLeastMillis;
    this.autoRenew = autoRenew;
  }

  /** Returns options for an exclusive lock with an unlimited wait and the daemon's default TTL. */
  public static LockOptions defaults() {
    return new LockOptions(Time.FOREVER, 0, 1, null, 0, true);
  }

  /** Sets how long to wait while the lock is held or unavailable. Zero tries once. */
  public LockOptions withWait(Duration wait) {
    long millis = Time.millis("wait", wait);
    return new LockOptions(millis, ttlMillis, limit, label, holdAtLeastMillis, autoRenew);
  }

  /**
   * Sets how long the lease lasts without a renewal. The daemon rejects a TTL outside its range.
   */
  public LockOptions withTtl(Duration ttl) {
    long millis = Time.positiveMillis("ttl", ttl);
    return new LockOptions(waitMillis, millis, limit, label, holdAtLeastMillis, autoRenew);
  }

  /** Selects a read lock, which excludes only exclusive holders. It cannot have a limit. */
  public LockOptions withShared() {
    if (limit > 1) {
      throw new IllegalArgumentException("a shared lock cannot have a limit; choose one");
    }
    return new LockOptions(waitMillis, ttlMillis, -1, label, holdAtLeastMillis, autoRenew);
  }

  /** Allows this many holders (a semaphore). All callers must use the same limit. */
  public LockOptions withLimit(int holders) {
    if (holders < 1) {
      throw new IllegalArgumentException("limit is " + holders + "; it must be at least 1");
    }
    if (limit < 0) {
      throw new IllegalArgumentException("a shared lock cannot have a limit; choose one");
    }
    return new LockOptions(waitMillis, ttlMillis, holders, label, holdAtLeastMillis, autoRenew);
  }

  /** Sets the human-readable holder name. The default is the host name and process ID. */
  public LockOptions withLabel(String label) {
    return new LockOptions(waitMillis, ttlMillis, limit, label, holdAtLeastMillis, autoRenew);
  }

  /**
   * Keeps the lock taken for this long after the grant, even if it is released sooner. The daemon
   * rejects a minimum above its maximum TTL.
   */
  public LockOptions withHoldAtLeast(Duration minimum) {
    long millis = Time.millis("minimum hold time", minimum);
    return new LockOptions(waitMillis, ttlMillis, limit, label, millis, autoRenew);
  }

  /** Disables background renewal. The lease expires unless you call {@link Lease#renew}. */
  public LockOptions withManualRenewal() {
    return new LockOptions(waitMillis, ttlMillis, limit, label, holdAtLeastMillis, false);
  }
}
