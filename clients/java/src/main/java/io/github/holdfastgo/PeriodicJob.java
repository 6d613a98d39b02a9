package io.github.holdfastgo;

import io.github.holdfastgo.HoldfastClient.Job;
import java.lang.System.Logger.Level;
import java.time.Instant;

/**
 * One start of a job that has {@link JobOptions#oncePer}. It is an idempotent run of the period's
 * key around the ordinary job, whose own lock keeps the runs of two periods from overlapping.
 */
final class PeriodicJob<E extends Exception> {
  private final HoldfastClient client;
  private final System.Logger log;
  private final String name;
  private final JobOptions options;
  private final Job<E> job;
  private final String key;

  // How far the job got. An exception's type does not show that, since the job may use locks too.
  private boolean started;
  private boolean returned;

  PeriodicJob(
      HoldfastClient client, System.Logger log, String name, JobOptions options, Job<E> job) {
    this.client = client;
    this.log = log;
    this.name = Session.checkName("name", name);
    this.options = options;
    this.job = job;
    key = "jobs/" + name + "/" + options.period.nameAt(Instant.now());
  }

  /** Implements {@link HoldfastClient#runJob}. */
  boolean run() throws E, InterruptedException {
    IdempotentRun period;
    try {
      // No value is stored, so a job must not depend on the application's codec.
      period = client.begin(key, periodOptions(), GsonCodec.INSTANCE);
    } catch (LockHeldException e) {
      return false;
    }
    if (period.isDone()) {
      log.log(Level.INFO, key + " has already succeeded; skipped");
      return false;
    }
    try (period) { // closing it without an outcome counts as an interruption
      try {
        return client.runRecorded(name, options.lock, lease -> work(period.lease(), lease));
      } finally {
        recordOutcome(period);
      }
    }
  }

  /** The period's lock has the job's wait, TTL, label and maximum hold time, but no job record. */
  private OnceOptions periodOptions() {
    LockOptions lock = options.lock.with(v -> v.expectMillis = null);
    return OnceOptions.of(lock).withRetention(options.period.retention());
  }

  private void work(Lease periodLease, Lease jobLease) throws E {
    // If the period's lock was lost during the wait for the job's, another host may have succeeded.
    periodLease.check();
    // A hung job must give up both locks, or no other host could retry it.
    periodLease.hold.startHoldTime();
    jobLease.hold.interruptions = periodLease.interruptions();
    jobLease.hold.dependOn(periodLease);
    started = true;
    job.run(jobLease);
    returned = true;
  }

  private void recordOutcome(IdempotentRun period) {
    if (returned) {
      period.finish(); // counts even after a loss, unless another host has taken over
    } else if (!started) {
      try {
        period.noEffect();
      } catch (HoldfastException e) {
        // At worst, the next run sees one interruption too many.
        log.log(Level.DEBUG, "could not record that " + key + " did not start", e);
      }
    }
  }
}
