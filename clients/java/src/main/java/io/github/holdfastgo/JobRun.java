package io.github.holdfastgo;

import com.google.gson.JsonObject;
import java.lang.System.Logger.Level;
import java.time.Duration;
import java.time.Instant;
import java.util.UUID;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.function.BooleanSupplier;

/**
 * A run of a scheduled job that is being recorded; see {@link Lease#recordRun}. It is thread-safe.
 *
 * <p>Call one of {@link #succeed}, {@link #fail} and {@link #end} before releasing the lease. Only
 * the first call counts. It waits for the record for at most a second, keeps trying in the
 * background for a minute, and never throws.
 */
public final class JobRun {
  private static final long FINISH_WAIT_MILLIS = 1000;
  private static final long FINISH_RETRY_MILLIS = 60_000;
  private static final long MIN_RETRY_DELAY_MILLIS = 200;
  private static final long MAX_RETRY_DELAY_MILLIS = 10_000;
  private static final int MAX_DETAIL_LENGTH = 200;
  private static final int NO_RESULT_STORE = 501;

  private final Session session;
  private final Lease lease;
  private final Instant startedAt = Instant.now();
  private final long startTime = Time.now();

  // Guarded by this.
  private final JsonObject run = new JsonObject();
  private boolean finished;

  JobRun(Session session, Lease lease, String label) {
    this.session = session;
    this.lease = lease;
    run.addProperty("id", UUID.randomUUID().toString().substring(24));
    run.addProperty("label", label);
    run.addProperty("token", Long.toString(lease.token()));
    run.addProperty("started_at", startedAt.toString());
    run.addProperty("outcome", "running");
  }

  synchronized void start(Duration expect, long atLeastMillis, Duration atMost) {
    run.addProperty("expect_ms", Time.millis("expect", expect));
    run.addProperty("hold_at_least_ms", atLeastMillis);
    run.addProperty("hold_at_most_ms", Time.millis("atMost", atMost));
    report(lease::isValid);
  }

  /** Records that the run's maximum hold time no longer applies. Does not block. */
  public synchronized void removeMaximum() {
    if (finished || !run.has("hold_at_most_ms")) {
      return;
    }
    run.remove("hold_at_most_ms");
    report(lease::isValid);
  }

  /** Records that the run succeeded. */
  public void succeed() {
    finish("succeeded", "");
  }

  /** Records that the run failed. Anyone who can list locks can read the start of the message. */
  public void fail(Throwable cause) {
    String text = String.valueOf(cause);
    finish("failed", text.substring(0, Math.min(text.length(), MAX_DETAIL_LENGTH)));
  }

  /** Records that the run ended with an unknown result, which counts as a success. */
  public void end() {
    finish("ended", "");
  }

  private void finish(String outcome, String detail) {
    CountDownLatch reported;
    synchronized (this) {
      if (finished) {
        return;
      }
      finished = true;
      // Unlike Instant.now, this is immune to clock steps.
      run.addProperty("ended_at", startedAt.plusMillis(Time.now() - startTime).toString());
      run.addProperty("outcome", outcome);
      run.addProperty("detail", detail);
      long retryUntil = Time.now() + FINISH_RETRY_MILLIS;
      reported = report(() -> Time.now() < retryUntil);
    }
    // If the lock were released first, a reader could take the run for interrupted.
    long waitUntil = Time.now() + FINISH_WAIT_MILLIS;
    Threads.uninterruptibly(() -> reported.await(Time.until(waitUntil), TimeUnit.MILLISECONDS));
  }

  /**
   * Sends the run as it is now in the background. The daemon accepts reports in any order. The
   * returned latch opens after the first attempt.
   */
  private CountDownLatch report(BooleanSupplier mayRetry) {
    var body = new JsonObject();
    body.addProperty("name", session.prefix + lease.name());
    body.add("run", run.deepCopy());
    var attempted = new CountDownLatch(1);
    Threads.WORKERS.execute(
        () -> {
          send(body, mayRetry, MIN_RETRY_DELAY_MILLIS);
          attempted.countDown();
        });
    return attempted;
  }

  private void send(JsonObject body, BooleanSupplier mayRetry, long delay) {
    try {
      session.transport.newLeaseCall().send("/v1/jobs/record", body);
    } catch (HoldfastException e) {
      boolean temporary = e instanceof UnavailableException outage && !outage.isOverLimit();
      if (temporary && mayRetry.getAsBoolean()) {
        long nextDelay = Math.min(2 * delay, MAX_RETRY_DELAY_MILLIS);
        Threads.schedule(delay, () -> send(body, mayRetry, nextDelay));
        return;
      }
      Level level = e.status() == NO_RESULT_STORE ? Level.DEBUG : Level.WARNING;
      session.log.log(level, "cannot record the run of " + lease.name(), e);
    }
  }
}
