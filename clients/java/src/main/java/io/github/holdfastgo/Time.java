package io.github.holdfastgo;

import java.time.Duration;

/** The monotonic clock, and conversion to the API's unit of time. */
final class Time {
  /** Stands for an unlimited duration, in milliseconds. Adding it to a time cannot overflow. */
  static final long FOREVER = Long.MAX_VALUE / 2;

  private static final long ORIGIN = System.nanoTime();

  private Time() {}

  /** Returns the milliseconds since an arbitrary origin. */
  static long now() {
    return (System.nanoTime() - ORIGIN) / 1_000_000;
  }

  /** Returns the milliseconds left until a time, or 0 if it has passed. */
  static long until(long time) {
    return Math.max(time - now(), 0);
  }

  /** Converts the named argument to milliseconds, rounding up. */
  static long millis(String name, Duration value) {
    if (value.isNegative()) {
      throw new IllegalArgumentException(name + " is " + value + "; it must not be negative");
    }
    return value.toSeconds() >= FOREVER / 1000 ? FOREVER : value.plusNanos(999_999).toMillis();
  }

  /** Like {@link #millis}, but rejects zero, which the daemon would replace with a default. */
  static long positiveMillis(String name, Duration value) {
    if (value.isNegative() || value.isZero()) {
      throw new IllegalArgumentException(name + " is " + value + "; it must be positive");
    }
    return millis(name, value);
  }
}
