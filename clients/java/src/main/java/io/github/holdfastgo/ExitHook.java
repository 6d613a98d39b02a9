package io.github.holdfastgo;

import java.util.Arrays;
import java.util.HashSet;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.function.Predicate;

/**
 * Releases, when the JVM exits, the locks that no running work can be using.
 *
 * <p>Shutdown hooks run while the application's threads do, and a lease may have been passed to any
 * of them. So the hook releases nothing until all other non-daemon threads, including the other
 * hooks, have ended or are blocked in System.exit. It never closes a client, because a framework's
 * graceful shutdown may still need locks.
 */
final class ExitHook {
  private static final long QUIET_WAIT_MILLIS = 1000;
  private static final long POLL_MILLIS = 10;
  private static final long RELEASE_WAIT_MILLIS = 10_000;

  // Guarded by the class. The hook is installed only while there are holds, since it would
  // otherwise keep an undeployed application's classes in memory.
  private static final Set<Hold> HOLDS = new HashSet<>();
  private static final Thread HOOK = new Thread(null, ExitHook::run, "holdfast-exit", 0, false);

  private ExitHook() {}

  static synchronized void add(Hold hold) {
    HOLDS.add(hold);
    if (HOLDS.size() == 1) {
      unlessExiting(() -> Runtime.getRuntime().addShutdownHook(HOOK));
    }
  }

  static synchronized void remove(Hold hold) {
    boolean found = HOLDS.remove(hold);
    if (found && HOLDS.isEmpty()) {
      unlessExiting(() -> Runtime.getRuntime().removeShutdownHook(HOOK));
    }
  }

  private static void unlessExiting(Runnable change) {
    try {
      change.run();
    } catch (IllegalStateException e) {
      // The hooks have already started.
    }
  }

  private static synchronized List<Hold> holds() {
    return List.copyOf(HOLDS);
  }

  private static void run() {
    try {
      while (anyOtherThread(ExitHook::isStartingHooks)) {
        Thread.sleep(POLL_MILLIS);
      }
      long deadline = Time.now() + QUIET_WAIT_MILLIS;
      while (anyOtherThread(ExitHook::mayBeWorking)) {
        if (Time.now() >= deadline || orphans().isEmpty()) {
          return;
        }
        Thread.sleep(POLL_MILLIS);
      }
      release(orphans());
    } catch (InterruptedException e) {
      Thread.currentThread().interrupt(); // the locks expire
    }
  }

  /** Returns the leases whose threads will never release them. */
  private static List<Lease> orphans() {
    return holds().stream()
        .flatMap(hold -> hold.leases().stream())
        .filter(lease -> lease.owner() != null && hasStopped(lease.owner()))
        .toList();
  }

  private static boolean hasStopped(Thread thread) {
    return !thread.isAlive() || isExiting(thread);
  }

  private static boolean isExiting(Thread thread) {
    return Arrays.stream(thread.getStackTrace())
        .anyMatch(frame -> frame.getClassName().equals("java.lang.Shutdown"));
  }

  /** The thread that starts the hooks stops being runnable when it begins to wait for them. */
  private static boolean isStartingHooks(Thread thread) {
    return thread.getState() == Thread.State.RUNNABLE && isExiting(thread);
  }

  private static boolean mayBeWorking(Thread thread) {
    // DestroyJavaVM is the launcher's thread, which only waits for the others.
    return !thread.isDaemon() && !hasStopped(thread) && !thread.getName().equals("DestroyJavaVM");
  }

  private static boolean anyOtherThread(Predicate<Thread> condition) {
    return Thread.getAllStackTraces().keySet().stream()
        .anyMatch(thread -> thread != HOOK && condition.test(thread));
  }

  private static void release(List<Lease> leases) throws InterruptedException {
    var done = new CountDownLatch(leases.size());
    for (Lease lease : leases) {
      Threads.WORKERS.execute(
          () -> {
            lease.releaseQuietly();
            done.countDown();
          });
    }
    done.await(RELEASE_WAIT_MILLIS, TimeUnit.MILLISECONDS);
  }
}
