package io.github.holdfastgo;

import java.time.Instant;
import java.util.Optional;

/** The record of a scheduled job when it was read. It is immutable. */
public final class JobInfo {
  private final String name;
  private final String state;
  private final Instant lastSuccess; // null if there is none
  private final JobRun lastRun;

  JobInfo(String name, String state, Instant lastSuccess, JobRun lastRun) {
    this.name = name;
    this.state = state;
    this.lastSuccess = lastSuccess;
    this.lastRun = lastRun;
  }

  /** Returns the job's name, without the client's prefix. */
  public String name() {
    return name;
  }

  /** Returns the first that applies of "hung", "overdue", "failing", "running" and "ok". */
  public String state() {
    return state;
  }

  /** Returns when the latest successful run ended, if there has been one. */
  public Optional<Instant> lastSuccess() {
    return Optional.ofNullable(lastSuccess);
  }

  /** Returns the latest run, which may still be in progress. */
  public JobRun lastRun() {
    return lastRun;
  }

  @Override
  public String toString() {
    return "JobInfo[name=%s, state=%s, lastSuccess=%s, lastRun=%s]"
        .formatted(name, state, lastSuccess, lastRun);
  }
}
