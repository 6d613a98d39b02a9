package io.github.holdfastgo;

import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.ScheduledThreadPoolExecutor;
import java.util.concurrent.TimeUnit;

/** The daemon threads that all clients share. They exit when idle. */
final class Threads {
  /** Unbounded, so that a slow request or callback never delays a renewal. */
  static final ExecutorService WORKERS = Executors.newCachedThreadPool(Threads::newThread);

  private static final ScheduledThreadPoolExecutor TIMER =
      new ScheduledThreadPoolExecutor(1, Threads::newThread);

  static {
    TIMER.setRemoveOnCancelPolicy(true);
    TIMER.setKeepAliveTime(1, TimeUnit.MINUTES);
    TIMER.allowCoreThreadTimeOut(true);
  }

  interface Blocking<T> {
    T call() throws InterruptedException;
  }

  private Threads() {}

  private static Thread newThread(Runnable task) {
    var thread = new Thread(null, task, "holdfast", 0, /* inheritThreadLocals= */ false);
    thread.setDaemon(true);
    return thread;
  }

  /** Runs a task on a worker after a delay in milliseconds. */
  static Future<?> schedule(long delay, Runnable task) {
    // The timer's thread is woken for each task that becomes the earliest. Most leases end long
    // before their timers, so an empty task ahead of those saves two wake-ups for each lease.
    if (TIMER.getQueue().isEmpty()) {
      TIMER.schedule(() -> {}, 1, TimeUnit.SECONDS);
    }
    return TIMER.schedule(() -> WORKERS.execute(task), delay, TimeUnit.MILLISECONDS);
  }

  /** Returns a step that sleeps until the given reading of {@link Time#now}. */
  static Blocking<Void> sleepUntil(long end) {
    return () -> {
      Thread.sleep(Time.until(end));
      return null;
    };
  }

  /**
   * Restarts an idempotent operation whenever it is interrupted, and restores the interrupt status.
   */
  static <T> T uninterruptibly(Blocking<T> operation) {
    boolean interrupted = Thread.interrupted();
    try {
      while (true) {
        try {
          return operation.call();
        } catch (InterruptedException e) {
          interrupted = true;
        }
      }
    } finally {
      if (interrupted) {
        Thread.currentThread().interrupt();
      }
    }
  }
}
