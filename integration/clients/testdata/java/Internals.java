package io.github.holdfastgo;

import java.time.Instant;

/** Gives the driver access to what is private to the client's package. */
public final class Internals {
  private Internals() {}

  public static String periodName(JobOptions options, Instant at) {
    return options.period.nameAt(at);
  }
}
