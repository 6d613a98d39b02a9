package io.github.holdfastgo;

import java.util.List;

/** The result of {@link HoldfastClient#listJobs(String, int)}. It is immutable. */
public final class JobList {
  private final List<JobInfo> jobs;
  private final boolean more;

  JobList(List<JobInfo> jobs, boolean more) {
    this.jobs = List.copyOf(jobs);
    this.more = more;
  }

  /** Returns the jobs, sorted by name. */
  public List<JobInfo> jobs() {
    return jobs;
  }

  /** Reports whether the limit has left some out. */
  public boolean more() {
    return more;
  }

  @Override
  public String toString() {
    return "JobList[jobs=%s, more=%s]".formatted(jobs, more);
  }
}
