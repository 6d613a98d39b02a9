package io.github.holdfastgo;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.google.gson.JsonObject;
import java.util.concurrent.Semaphore;
import java.util.function.LongSupplier;

/** Sends the outcomes of one client's idempotent runs, a limited number at a time. */
final class Finisher {
  /** Each request takes a connection, and a refused one must send its result again. */
  private static final int MAX_IN_FLIGHT = 64;

  /**
   * A daemon may queue a finish for this long before it responds. A client that gave up sooner
   * would miss the refusal, and take overload for an outage.
   */
  private static final long QUEUE_MILLIS = 5000;

  private static final long TRANSFER_MILLIS_PER_MIB = 4000;

  private final Transport transport;
  private final Semaphore permits = new Semaphore(MAX_IN_FLIGHT, /* fair= */ true);
  private volatile long progressAt; // when a request last got a response that shows no outage

  Finisher(Transport transport) {
    this.transport = transport;
  }

  /**
   * Sends a request to /v1/once/finish, even if the thread is interrupted, and retries while that
   * is unavailable.
   *
   * <p>An outage ends the retries at the deadline that the lease had at first. Overload postpones
   * that, but never past the lease's current deadline, so the retries also end once the lease is no
   * longer renewed.
   */
  void send(JsonObject body, LongSupplier leaseDeadline) {
    new Request(body, leaseDeadline).send();
  }

  private final class Request {
    private final JsonObject body;
    private final LongSupplier leaseDeadline;
    private final long extraMillis; // allowed in addition to the client's timeout
    private long retryUntil;

    Request(JsonObject body, LongSupplier leaseDeadline) {
      this.body = body;
      this.leaseDeadline = leaseDeadline;
      long mebibytes = body.toString().getBytes(UTF_8).length >> 20;
      extraMillis = QUEUE_MILLIS + mebibytes * TRANSFER_MILLIS_PER_MIB;
      retryUntil = leaseDeadline.getAsLong();
    }

    void send() {
      while (true) {
        // The wait needs no timeout, because every request ahead has one.
        long entered = Time.now();
        permits.acquireUninterruptibly();
        try {
          accountForWait(entered);
          Transport.Call call = transport.newLeaseCall();
          Threads.uninterruptibly(() -> call.withFailover(() -> attempt(call)));
          return;
        } catch (UnavailableException e) {
          if (Time.now() >= retryUntil) {
            throw e;
          }
        } finally {
          permits.release();
        }
        Threads.uninterruptibly(Threads.backOff(retryUntil));
      }
    }

    /**
     * Gives back the time for which the queue was moving, or throws if an outage has used it up.
     */
    private void accountForWait(long entered) {
      long movingUntil = Math.max(entered, progressAt);
      retryUntil = Math.min(retryUntil + (movingUntil - entered), leaseDeadline.getAsLong());
      // If a daemon hangs, an attempt by every waiter would make a long queue outlast its deadlines
      // by minutes.
      long stalled = Time.now() - movingUntil;
      if (Time.now() >= retryUntil && stalled >= transport.timeout + QUEUE_MILLIS) {
        throw new UnavailableException(
            "no daemon has recorded the outcome of an earlier run for " + stalled + " ms");
      }
    }

    private Response attempt(Transport.Call call) throws InterruptedException {
      try {
        Response response = call.attempt("/v1/once/finish", body, extraMillis);
        progressAt = Time.now();
        return response;
      } catch (UnavailableException e) {
        // This is checked for each daemon, because failover reports only one daemon's failure.
        if (e.isOverLimit()) {
          progressAt = Time.now();
          retryUntil = leaseDeadline.getAsLong();
        }
        throw e;
      } catch (HoldfastException e) {
        progressAt = Time.now();
        throw e;
      }
    }
  }
}
