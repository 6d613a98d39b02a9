package io.github.holdfastgo;

import com.google.gson.JsonObject;
import java.lang.System.Logger.Level;
import java.math.BigInteger;
import java.time.Duration;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Future;

/**
 * A hold on a lock, valid until a deadline on this process's monotonic clock. By default it is
 * renewed in the background until it is closed or lost. It is thread-safe and not tied to the
 * thread that acquired it.
 */
public final class Lease implements AutoCloseable {
  private final Transport transport;
  private final String name;
  private final BigInteger token;
  private final String label;
  private final long holdAtLeastMillis;
  private final long holdUntil;
  private final boolean autoRenew;
  private final CompletableFuture<Void> lossSignal = new CompletableFuture<>();

  // The mutex guards the fields below. It is never held during a request or a callback.
  private final Object mutex = new Object();
  private String id;
  private long deadline;
  private boolean lost;
  private boolean released;
  private HoldfastException renewalFailure;
  private Future<?> renewalTimer;
  private Future<?> expiryTimer;

  private Lease(Transport transport, Response grant, LockOptions options) {
    this.transport = transport;
    name = grant.get("name").getAsString();
    token = grant.get("token").getAsBigInteger();
    label = Acquisition.labelOf(options);
    holdAtLeastMillis = options.holdAtLeastMillis;
    holdUntil = grant.received() + options.holdAtLeastMillis;
    autoRenew = options.autoRenew;
  }

  static Lease start(Transport transport, Response grant, LockOptions options) {
    var lease = new Lease(transport, grant, options);
    synchronized (lease.mutex) {
      lease.extend(grant);
    }
    return lease;
  }

  /** Returns the lock name. */
  public String name() {
    return name;
  }

  /** Returns the fencing token, an unsigned 64-bit number, or 0 if the store has no fencing. */
  public BigInteger token() {
    return token;
  }

  /** Returns the time until the deadline, or zero if the lease has ended. Does not block. */
  public Duration remaining() {
    synchronized (mutex) {
      return isValid() ? Duration.ofMillis(Time.until(deadline)) : Duration.ZERO;
    }
  }

  /** Reports whether the lease is neither lost nor released. Does not block. */
  public boolean isValid() {
    synchronized (mutex) {
      if (Time.now() >= deadline) {
        markLost();
      }
      return !lost && !released;
    }
  }

  /** Throws {@link LockLostException} unless the lease is valid. Does not block. */
  public void check() {
    synchronized (mutex) {
      if (!isValid()) {
        throw new LockLostException(
            "lock " + name + (lost ? " was lost" : " was released"), renewalFailure);
      }
    }
  }

  /**
   * Runs an action on another thread when the lease is lost, or at once if it already is. The
   * action does not run if the lease is released first.
   */
  public void onLoss(Runnable action) {
    lossSignal.thenRun(() -> Threads.WORKERS.execute(action));
  }

  /**
   * Records that a run of the scheduled job that has this lock's name has begun, for {@code
   * holdfast jobs} and the console. Does not block. Recording is best effort, and does nothing if
   * the daemon's store cannot keep results.
   *
   * @param expect the longest time between two scheduled starts, or zero to judge the job by its
   *     history
   * @param atMost the longest time that the run may take, or zero if there is no limit
   * @throws IllegalArgumentException if a duration is negative
   */
  public JobRun recordRun(Duration expect, Duration atMost) {
    var run = new JobRun(transport, this, label);
    run.start(expect, holdAtLeastMillis, atMost);
    return run;
  }

  /**
   * Extends the lease to at least the given TTL from now. It never shortens the lease. Blocks until
   * a daemon responds or all have failed, even if the thread is interrupted.
   *
   * @throws LockLostException if the lease has ended
   * @throws UnavailableException if no daemon responded; the previous deadline still applies
   */
  public void renew(Duration ttl) {
    renew(Time.positiveMillis("ttl", ttl));
  }

  private void renew(long ttlMillis) {
    JsonObject body = newRequest();
    body.addProperty("ttl_ms", ttlMillis);
    var call = transport.newCall();
    Response response;
    try {
      response = Threads.uninterruptibly(() -> call.withFailover(() -> attemptRenewal(call, body)));
    } catch (HoldfastException e) {
      synchronized (mutex) {
        check();
        renewalFailure = e;
        if (e instanceof LockLostException) {
          markLost();
        }
      }
      throw e;
    }
    synchronized (mutex) {
      check(); // a late response must not revive the lease
      extend(response);
    }
  }

  private Response attemptRenewal(Transport.Call call, JsonObject body)
      throws InterruptedException {
    check();
    // Leave time to try another daemon.
    long timeout = Math.min(transport.timeout, remaining().toMillis() / 2 + 1);
    try {
      return call.attempt("/v1/renew", body, timeout);
    } catch (LockLostException | UnavailableException e) {
      throw e;
    } catch (HoldfastException e) {
      // Unless the TTL is invalid, another daemon may succeed.
      throw e.status() == 422 ? e : new UnavailableException(e.getMessage(), e.status(), e);
    }
  }

  private void renewInBackground() {
    try {
      renew(0); // keeps the TTL that the ID records
    } catch (HoldfastException e) {
      synchronized (mutex) {
        if (isValid()) {
          setTimers(Math.min(Time.until(deadline) / 10 + 10, 1000));
        }
      }
    }
  }

  private void extend(Response response) {
    id = response.get("id").getAsString();
    deadline = Math.max(deadline, response.deadline());
    renewalFailure = null;
    setTimers(Time.until(deadline) / 3);
  }

  private void setTimers(long renewalDelay) {
    cancelTimers();
    expiryTimer = Threads.schedule(Time.until(deadline), this::isValid);
    if (autoRenew) {
      renewalTimer = Threads.schedule(renewalDelay, this::renewInBackground);
    }
  }

  private void cancelTimers() {
    if (expiryTimer != null) {
      expiryTimer.cancel(false);
    }
    if (renewalTimer != null) {
      renewalTimer.cancel(false);
    }
  }

  private void markLost() {
    if (!released) {
      lost = true;
      cancelTimers();
      lossSignal.complete(null);
    }
  }

  /** Ends the lease in this process only. Returns false if it was already released. */
  boolean markReleased() {
    synchronized (mutex) {
      if (released) {
        return false;
      }
      lost = !isValid();
      released = true;
      cancelTimers();
      return true;
    }
  }

  long deadline() {
    synchronized (mutex) {
      return deadline;
    }
  }

  JsonObject newRequest() {
    var body = new JsonObject();
    synchronized (mutex) {
      body.addProperty("id", id);
    }
    return body;
  }

  /**
   * Ends the lease now, and frees the lock after the delay or the rest of the minimum hold time,
   * whichever is longer. Blocks only for the request, which is sent even if the thread is
   * interrupted. Later calls do nothing.
   *
   * @throws LockLostException if the lease had been lost
   * @throws UnavailableException if no daemon responded; the lock expires within its TTL
   */
  public void release(Duration delay) {
    JsonObject body = newRequest();
    body.addProperty("delay_ms", Math.max(Time.millis("delay", delay), Time.until(holdUntil)));
    if (!markReleased()) {
      return;
    }
    // Send the request even after a loss, because the store may still have the hold.
    var call = transport.newCall();
    HoldfastException failure = null;
    try {
      call.send("/v1/release", body);
    } catch (LockLostException e) {
      failure = call.isUncertain() ? null : e; // an earlier attempt may have released it
    } catch (HoldfastException e) {
      failure = e;
    }
    synchronized (mutex) {
      if (lost) {
        check();
      }
    }
    if (failure != null) {
      throw failure;
    }
  }

  /**
   * Calls {@link #release} with no delay. If no daemon is available, it logs a warning instead of
   * failing work that has completed.
   *
   * @throws LockLostException if the lease had been lost, so the work may have been unprotected
   */
  @Override
  public void close() {
    try {
      release(Duration.ZERO);
    } catch (UnavailableException e) {
      HoldfastClient.LOG.log(Level.WARNING, "cannot release " + name + "; it will expire", e);
    }
  }
}
