package io.github.holdfastgo;

import io.github.holdfastgo.Protocol.Failure;
import io.github.holdfastgo.Protocol.Message;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.locks.LockSupport;
import java.util.function.BooleanSupplier;

/**
 * One request to the helper process, and what the helper has said about it so far.
 *
 * <p>Nothing here waits for a CompletableFuture. In a ForkJoinPool, a thread that does so runs
 * other tasks meanwhile, and those would count as the holders of its locks.
 */
final class Call {
  private enum Phase {
    WAITING,
    /** The application has the lease. */
    WORKING,
    /** "end" or "cancel" has been sent. */
    ENDING
  }

  static final Message CANCEL = Message.of("cancel");

  /** How often a blocked thread checks whether the helper's threads are out of memory. */
  private static final long MEMORY_CHECK_MILLIS = 500;

  /** How long a wait for a grant outlasts a full heap, which is usually another thread's doing. */
  private static final long MAX_STARVED_WAIT_MILLIS = 10_000;

  final Helper helper;
  final Session session;
  final long id;
  final Message request;

  // What the helper has said.
  volatile Message granted;
  volatile long deadline; // the reading of Time.now until which the lease can be trusted
  volatile Message stop;
  volatile Message done;

  volatile Lease lease; // null until the application has one

  private final boolean isRun;
  private final CountDownLatch finished = new CountDownLatch(1);
  private volatile Thread waiter; // the thread that is in await
  private volatile Message deferredEnd; // see endLater
  private Phase phase = Phase.WAITING; // guarded by this

  Call(Helper helper, Session session, long id, Message request) {
    this.helper = helper;
    this.session = session;
    this.id = id;
    this.request = request;
    String op = request.text("op");
    isRun = op.equals("once") || op.equals("job");
  }

  /** Reports whether this is a "once" or a "job", which holds its lock until it has an outcome. */
  boolean isRun() {
    return isRun;
  }

  /** Reports whether the call leaves a record in the store. */
  boolean isRecorded() {
    return isRun() || request.has("record");
  }

  /** Takes a message from the helper. It neither blocks nor runs the application's code. */
  void receive(Message message) {
    switch (message.text("event")) {
      case "granted" -> {
        deadline = message.number("until_ms");
        granted = message;
      }
      case "extended" -> deadline = Math.max(deadline, message.number("until_ms"));
      case "stop" -> stop = message;
      case "done" -> {
        done = message;
        finished.countDown();
      }
      default -> {}
    }
    notifyChange();
  }

  /** Has the waiting thread or the lease look at this call and its session again. */
  void notifyChange() {
    LockSupport.unpark(waiter);
    if (lease != null) {
      lease.onChange();
    }
  }

  /**
   * Blocks until the condition holds, the call is done or the client is closed. Only the thread
   * that made the call may use this.
   */
  Void await(BooleanSupplier condition) throws InterruptedException {
    waiter = Thread.currentThread();
    try {
      while (done == null && !session.isClosed() && !condition.getAsBoolean()) {
        helper.checkMemory(MAX_STARVED_WAIT_MILLIS);
        LockSupport.parkNanos(this, MEMORY_CHECK_MILLIS * 1_000_000);
        if (Thread.interrupted()) {
          throw new InterruptedException();
        }
      }
      return null;
    } finally {
      waiter = null;
    }
  }

  /** Blocks until the call is done, despite interrupts, and returns its "done". */
  Message finished() {
    while (done == null) {
      helper.checkMemory(0);
      finishesBy(Time.now() + MEMORY_CHECK_MILLIS);
    }
    return done;
  }

  /** Like {@link #finished}, but gives up at a reading of Time.now, and then returns false. */
  boolean finishesBy(long time) {
    return Threads.await(finished, time);
  }

  /** Notes that the work is about to begin. Returns false if the call has been given up. */
  synchronized boolean begin() {
    if (phase != Phase.WAITING || done != null) {
      return false;
    }
    phase = Phase.WORKING;
    return true;
  }

  /** Gives up a call whose work has not begun. The helper gives back any lock that it has. */
  void cancel() {
    end(CANCEL);
  }

  /** Sends the message that ends the call, unless one has been sent. */
  synchronized void end(Message message) {
    if (phase != Phase.ENDING && done == null) {
      helper.send(message.with("id", id));
      phase = Phase.ENDING;
    }
  }

  /**
   * Leaves it to the watchdog to end this call with the given message, unless it has been ended by
   * then. Only the first message counts.
   *
   * <p>This is for a thread that is done with the lock, but may be out of memory or stack and so
   * unable to say that. The helper would renew the lock forever. Nothing on the way here may
   * allocate, so the message must be a constant, and the caller must not use a lambda or an
   * iterator outside its try block.
   */
  void endLater(Message message) {
    if (deferredEnd == null) {
      deferredEnd = message;
    }
  }

  /** Sends the message from {@link #endLater}, if there is one. Does not block. */
  void sendDeferredEnd() {
    if (deferredEnd == null || isEnding()) {
      return;
    }
    if (lease != null) {
      lease.endOnHoldersBehalf();
    }
    end(deferredEnd);
  }

  private synchronized boolean isEnding() {
    return phase == Phase.ENDING;
  }

  /** Reports whether the helper's death would cost the call a lease or the outcome of its work. */
  synchronized boolean hasValidLease(long time) {
    boolean isStoringOutcome = isRun() && phase == Phase.ENDING && lease != null;
    return (phase == Phase.WORKING || isStoringOutcome) && time < deadline;
  }

  /** Fails the call because the helper is silent, unless it is at work or has a valid lease. */
  void failUnlessHolding(Failure failure, long time) {
    synchronized (this) {
      if (phase == Phase.WORKING || hasValidLease(time)) {
        return;
      }
      cancel();
    }
    helper.fail(this, failure);
  }
}
