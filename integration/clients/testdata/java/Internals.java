package io.github.holdfastgo;

import java.time.Instant;

/** Gives the driver access to what is private to the client's package. */
public final class Internals {
  private Internals() {}

  /** Starts a job that does nothing, as if the wall clock showed the given time. */
  public static void runJobAt(HoldfastClient client, String name, JobOptions options, Instant at)
      throws InterruptedException {
    client.runJob(options.request(name, at), lease -> {});
  }
}
