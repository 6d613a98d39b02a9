package io.github.holdfastgo;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.google.gson.JsonObject;
import java.util.Set;
import java.util.concurrent.Semaphore;
import java.util.concurrent.ThreadLocalRandom;
import java.util.function.Consumer;
import java.util.function.LongSupplier;

/**
 * Sends the outcomes of one client's idempotent runs, a limited number at a time. The rule is in
 * https://github.com/holdfast-go/holdfast/blob/main/docs/concepts/guarantees.md#recording-the-outcome.
 */
final class Finisher {
  static final Set<Integer> BODY_REJECTED = Set.of(400, 413, 422);

  /** Each request takes a connection, and a refused one must send its result again. */
  private static final int MAX_IN_FLIGHT = 64;

  private static final long FIRST_RETRY_INTERVAL_MILLIS = 125;
  private static final long MAX_RETRY_INTERVAL_MILLIS = 1000;

  /** A daemon may queue a finish for this long before it responds. */
  private static final long QUEUE_MILLIS = 5000;

  private static final long TRANSFER_MILLIS_PER_MIB = 4000;

  private final Transport transport;
  private final Semaphore permits = new Semaphore(MAX_IN_FLIGHT, /* fair= */ true);
  private volatile long finishedAt; // when a request last succeeded

  Finisher(Transport transport) {
    this.transport = transport;
  }

  /**
   * Sends a request to /v1/once/finish, even if the thread is interrupted. It retries any failure
   * that is not final until retryUntil, a time that may change meanwhile, and calls onRetry before
   * each retry.
   */
  void send(JsonObject body, LongSupplier retryUntil, Consumer<UnavailableException> onRetry) {
    new Request(body, retryUntil).send(onRetry);
  }

  private static boolean isFinal(HoldfastException e) {
    // ClosedException means that the private daemon is gone, and a closed client starts no other.
    return e instanceof LockLostException
        || e instanceof ClosedException
        || BODY_REJECTED.contains(e.status());
  }

  private final class Request {
    private final JsonObject body;
    private final LongSupplier retryUntil;
    private final long extraMillis; // allowed in addition to the client's timeout
    private long interval = FIRST_RETRY_INTERVAL_MILLIS;
    private long retryAt;

    Request(JsonObject body, LongSupplier retryUntil) {
      this.body = body;
      this.retryUntil = retryUntil;
      long mebibytes = body.toString().getBytes(UTF_8).length >> 20;
      extraMillis = QUEUE_MILLIS + mebibytes * TRANSFER_MILLIS_PER_MIB;
    }

    void send(Consumer<UnavailableException> onRetry) {
      for (boolean first = true; ; first = false) {
        // Time in a queue counts toward the delay. Otherwise new runs would crowd out the finishes
        // under overload.
        retryAt = Time.now();
        try {
          tryEachDaemon(first);
          return;
        } catch (UnavailableException e) {
          if (Time.now() >= retryUntil.getAsLong()) {
            throw e;
          }
          onRetry.accept(e);
        }
        Threads.uninterruptibly(Threads.sleepUntil(Math.min(retryAt, retryUntil.getAsLong())));
      }
    }

    private void tryEachDaemon(boolean first) {
      // The wait needs no timeout, because every request ahead has one.
      long entered = Time.now();
      permits.acquireUninterruptibly();
      try {
        boolean expired = Time.now() >= retryUntil.getAsLong();
        // If a daemon hangs, an attempt by every waiter would make a long queue outlast its
        // deadlines by minutes.
        long stalled = Time.now() - Math.max(entered, finishedAt);
        if (expired && stalled >= transport.timeout + QUEUE_MILLIS) {
          throw new UnavailableException(
              "no daemon has recorded the outcome of an earlier run for " + stalled + " ms");
        }
        // Between its attempts, a finish makes room for others. If it will get no retry, it needs
        // its attempts now.
        int minAttempts = first && expired ? Transport.MIN_ATTEMPTS : 1;
        Transport.Call call = transport.newLeaseCall();
        Threads.uninterruptibly(() -> call.withFailover(minAttempts, () -> attempt(call)));
        finishedAt = Time.now();
      } finally {
        permits.release();
      }
    }

    /** Throws UnavailableException for every failure that is worth a retry. */
    private Response attempt(Transport.Call call) throws InterruptedException {
      try {
        return call.attempt("/v1/once/finish", body, extraMillis);
      } catch (HoldfastException e) {
        if (isFinal(e)) {
          throw e;
        }
        retryAt += ThreadLocalRandom.current().nextLong(interval * 3 / 4, interval * 5 / 4);
        interval = Math.min(2 * interval, MAX_RETRY_INTERVAL_MILLIS);
        throw UnavailableException.retryable(e);
      }
    }
  }
}
