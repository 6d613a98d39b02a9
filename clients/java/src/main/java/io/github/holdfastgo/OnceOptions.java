package io.github.holdfastgo;

import java.security.MessageDigest;
import java.security.NoSuchAlgorithmException;
import java.time.Duration;
import java.util.HexFormat;

/** Immutable options for {@link HoldfastClient#once}. */
public final class OnceOptions {
  final LockOptions lock;
  final String payloadHash;
  final long retentionMillis; // 0 selects the daemon's default
  final boolean atMostOnce;

  private OnceOptions(
      LockOptions lock, String payloadHash, long retentionMillis, boolean atMostOnce) {
    this.lock = lock;
    this.payloadHash = payloadHash;
    this.retentionMillis = retentionMillis;
    this.atMostOnce = atMostOnce;
  }

  /** Returns options that wait without limit and repeat an interrupted run. */
  public static OnceOptions defaults() {
    return of(LockOptions.defaults());
  }

  static OnceOptions of(LockOptions lock) {
    return new OnceOptions(lock, null, 0, false);
  }

  /** See {@link LockOptions#withWait}. */
  public OnceOptions withWait(Duration wait) {
    return new OnceOptions(lock.withWait(wait), payloadHash, retentionMillis, atMostOnce);
  }

  /** See {@link LockOptions#withTtl}. */
  public OnceOptions withTtl(Duration ttl) {
    return new OnceOptions(lock.withTtl(ttl), payloadHash, retentionMillis, atMostOnce);
  }

  /** See {@link LockOptions#withLabel}. */
  public OnceOptions withLabel(String label) {
    return new OnceOptions(lock.withLabel(label), payloadHash, retentionMillis, atMostOnce);
  }

  /** Binds the key to its input. Reusing the key with another payload is a conflict. */
  public OnceOptions withPayload(byte[] payload) {
    return new OnceOptions(lock, sha256(payload), retentionMillis, atMostOnce);
  }

  /** Sets how long to keep the result. The default is 24 hours. */
  public OnceOptions withRetention(Duration retention) {
    long millis = Time.positiveMillis("retention", retention);
    return new OnceOptions(lock, payloadHash, millis, atMostOnce);
  }

  /**
   * Reports a conflict instead of repeating an interrupted run.
   *
   * <p>If the store loses the record of that run, the work runs again regardless.
   */
  public OnceOptions withAtMostOnce() {
    return new OnceOptions(lock, payloadHash, retentionMillis, true);
  }

  private static String sha256(byte[] data) {
    try {
      return HexFormat.of().formatHex(MessageDigest.getInstance("SHA-256").digest(data));
    } catch (NoSuchAlgorithmException e) {
      throw new AssertionError("every Java platform has SHA-256", e);
    }
  }
}
