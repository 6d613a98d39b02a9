package io.github.holdfastgo;

import java.time.Duration;
import java.time.Instant;

/** One run of a scheduled job. It is immutable. */
public final class JobRun {
  private final Instant started;
  private final Duration duration;
  private final String outcome;
  private final String label;
  private final String detail;

  JobRun(Instant started, Duration duration, String outcome, String label, String detail) {
    this.started = started;
    this.duration = duration;
    this.outcome = outcome;
    this.label = label;
    this.detail = detail;
  }

  /** Returns when the run began, by the clock of its host. */
  public Instant started() {
    return started;
  }

  /** Returns how long the run took, or has taken so far. That is zero if it was interrupted. */
  public Duration duration() {
    return duration;
  }

  /**
   * Returns "running", "succeeded", "failed", "interrupted", or "ended" if its scheduler reports no
   * results.
   */
  public String outcome() {
    return outcome;
  }

  /** Returns who ran it. */
  public String label() {
    return label;
  }

  /** Returns the first 200 bytes of a failure's message, and otherwise an empty string. */
  public String detail() {
    return detail;
  }

  @Override
  public String toString() {
    return "JobRun[started=%s, duration=%s, outcome=%s, label=%s, detail=%s]"
        .formatted(started, duration, outcome, label, detail);
  }
}
