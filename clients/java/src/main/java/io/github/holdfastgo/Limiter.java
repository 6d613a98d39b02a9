package io.github.holdfastgo;

import static java.util.concurrent.TimeUnit.MILLISECONDS;

import java.util.EnumMap;
import java.util.LinkedHashMap;
import java.util.LinkedHashSet;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CountDownLatch;

/**
 * Bounds the requests in flight, each of which takes a connection. The Python and Node.js clients
 * follow the same rules:
 * https://github.com/holdfast-go/holdfast/blob/main/docs/development/decisions/026-client-waits.md.
 *
 * <p>The monitor guards all state. Nothing waits under it, since that would pin a virtual thread.
 */
final class Limiter {
  /** The limit for each queue. */
  static final int MAX_IN_FLIGHT = 64;

  /**
   * How long a moving queue can extend a call's deadline. Under a lasting overload, the queue would
   * grow without end.
   */
  private static final long MAX_EXTENSION_MILLIS = 60_000;

  /**
   * Each queue has its own permits. In an outage, retries keep theirs for long, and a job cannot
   * wait for one.
   */
  enum QueueName {
    ORDINARY,
    RETRIES,
    JOBS
  }

  /**
   * Where a call queues, and for how long.
   *
   * @param group may be null. A queue serves its groups round-robin, so a call does not wait for
   *     the whole backlog of another group.
   * @param deadline when to give up, as a reading of {@link Time#now}
   * @param strict whether to give up then even if the calls ahead are being served
   */
  record Admission(QueueName queue, Object group, long deadline, boolean strict) {
    /** Describes a call whose only time limit is the client's timeout. */
    Admission(Object group) {
      this(QueueName.ORDINARY, group, 0, false);
    }
  }

  private final long timeout;
  private final Map<QueueName, Queue> queues = new EnumMap<>(QueueName.class);
  private long servedAt = Long.MIN_VALUE; // when an attempt last ended without being unavailable
  private long outageAt = Long.MIN_VALUE; // when one last met an outage
  private long answeredAt = Long.MIN_VALUE; // when one last met anything else
  private long pausedAt = Long.MIN_VALUE; // when one last met a pause
  private UnavailableException pause;

  Limiter(long timeout) {
    this.timeout = timeout;
    for (QueueName name : QueueName.values()) {
      queues.put(name, new Queue());
    }
  }

  /** Queues a call without blocking. Admitted or not, the caller must close the ticket. */
  synchronized Ticket join(Admission admission) {
    var ticket = new Ticket(admission);
    queues.get(admission.queue()).add(ticket);
    return ticket;
  }

  /** Makes an admitted call's attempt, and notes how it ends for the calls behind it. */
  <T> T observe(Threads.Blocking<T> attempt) throws InterruptedException {
    try {
      T result = attempt.call();
      recordOutcome(null);
      return result;
    } catch (HoldfastException e) {
      recordOutcome(e);
      throw e;
    }
  }

  private synchronized void recordOutcome(HoldfastException failure) {
    long now = Time.now();
    if (!(failure instanceof UnavailableException unavailable)) {
      servedAt = now;
      answeredAt = now;
    } else if (unavailable.isOutage()) {
      outageAt = now;
    } else {
      answeredAt = now;
      if (unavailable.isPaused()) {
        pausedAt = now;
        pause = unavailable;
      }
    }
  }

  private synchronized long currentDeadline(Admission admission, long entered) {
    if (admission.strict()) {
      return admission.deadline();
    }
    // A burst on a healthy store must not fail, so the timeout starts over whenever a call is
    // served.
    long movedAt = Math.min(Math.max(servedAt, entered), entered + MAX_EXTENSION_MILLIS);
    return Math.max(admission.deadline(), movedAt + timeout);
  }

  /**
   * Returns the exception for a call that got no permit. It is an outage only if the calls ahead
   * met nothing else.
   */
  private synchronized UnavailableException notAdmitted() {
    long recently = Time.now() - timeout;
    if (pausedAt >= recently) {
      return pause.copy();
    }
    if (answeredAt >= recently || outageAt < recently) {
      return refusal();
    }
    return new UnavailableException(
        "the " + MAX_IN_FLIGHT + " requests ahead of this one are failing or get no response");
  }

  private static UnavailableException refusal() {
    String message =
        "the client had "
            + MAX_IN_FLIGHT
            + " requests in flight for the whole wait; if the daemon is up, make fewer calls at a"
            + " time, or let them wait longer";
    return new UnavailableException(message, 0, null, "refused");
  }

  /** A call's place in a queue, and then its permit. */
  final class Ticket implements AutoCloseable {
    private final Admission admission;
    private final long entered = Time.now();
    private final CountDownLatch admitted = new CountDownLatch(1);

    private Ticket(Admission admission) {
      this.admission = admission;
    }

    private boolean isAdmitted() {
      return admitted.getCount() == 0;
    }

    /** Blocks until the call is admitted, or throws UnavailableException at its deadline. */
    Void await() throws InterruptedException {
      while (!isAdmitted()) {
        long remaining = Time.until(currentDeadline(admission, entered));
        if (remaining == 0) {
          throw notAdmitted();
        }
        admitted.await(remaining, MILLISECONDS);
      }
      return null;
    }

    @Override
    public void close() {
      synchronized (Limiter.this) {
        queues.get(admission.queue()).remove(this);
      }
    }
  }

  /** Serves its groups round-robin, and the tickets of one group in arrival order. */
  private static final class Queue {
    // The first group is served next, and none is empty.
    private final Map<Object, Set<Ticket>> groups = new LinkedHashMap<>();
    private int inFlight;

    void add(Ticket ticket) {
      if (inFlight < MAX_IN_FLIGHT) {
        admit(ticket);
      } else {
        groups.computeIfAbsent(ticket.admission.group(), key -> new LinkedHashSet<>()).add(ticket);
      }
    }

    void remove(Ticket ticket) {
      if (ticket.isAdmitted()) {
        inFlight--;
        admitNext();
      } else {
        dequeue(ticket);
      }
    }

    private void admitNext() {
      if (groups.isEmpty()) {
        return;
      }
      Object group = groups.keySet().iterator().next();
      // Inserting the group again moves it to the back.
      Set<Ticket> tickets = groups.remove(group);
      groups.put(group, tickets);
      Ticket next = tickets.iterator().next();
      dequeue(next);
      admit(next);
    }

    private void admit(Ticket ticket) {
      inFlight++;
      ticket.admitted.countDown();
    }

    private void dequeue(Ticket ticket) {
      Set<Ticket> tickets = groups.get(ticket.admission.group());
      tickets.remove(ticket);
      if (tickets.isEmpty()) {
        groups.remove(ticket.admission.group());
      }
    }
  }
}
