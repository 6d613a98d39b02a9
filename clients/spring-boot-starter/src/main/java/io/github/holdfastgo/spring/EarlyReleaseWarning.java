package io.github.holdfastgo.spring;

import java.time.Duration;
import java.util.concurrent.atomic.AtomicLong;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;

/**
 * Warns if a lock or a run from the client ends while a transaction is open, at most once a minute.
 * It does not refuse the call, because tests often run in a transaction.
 */
final class EarlyReleaseWarning {
  private static final Log LOG = LogFactory.getLog(EarlyReleaseWarning.class.getPackageName());

  private static final long INTERVAL_NANOS = Duration.ofMinutes(1).toNanos();

  private static final String MESSAGE =
      "Lock %s ended before transaction %s did. The next holder can read old data, and a key or a"
          + " period stays done even if the transaction rolls back. Begin the transaction inside"
          + " the work that you pass to the client, or use @Locked, @Idempotent or @ScheduledJob."
          + " This is harmless if the work writes nothing in that transaction, or in a test. It is"
          + " logged at most once a minute.";

  private final AtomicLong dueAt = new AtomicLong(System.nanoTime());

  /** Checks the current thread, which is about to release the named lock. */
  void check(String name) {
    if (!CallerTransaction.isActive()
        || TransactionSynchronizationManager.isCurrentTransactionReadOnly()
        || Call.isEnding()) {
      return;
    }
    var registered = TransactionSynchronizationManager.getSynchronizations();
    if (registered.stream().noneMatch(Pending.class::isInstance)) {
      TransactionSynchronizationManager.registerSynchronization(new Pending(name));
    }
  }

  private void log(String name) {
    long now = System.nanoTime();
    long due = dueAt.get();
    if (now - due < 0) {
      return;
    }
    boolean isFirst = dueAt.compareAndSet(due, now + INTERVAL_NANOS);
    if (isFirst) {
      String transaction = TransactionSynchronizationManager.getCurrentTransactionName();
      LOG.warn(MESSAGE.formatted(name, transaction == null ? "(unnamed)" : transaction));
    }
  }

  /**
   * Logs once the transaction is about to end. It still looks active in an afterCommit callback,
   * which is a good place for a release, and only this tells the two apart.
   */
  private final class Pending implements TransactionSynchronization {
    private final String name;

    Pending(String name) {
      this.name = name;
    }

    @Override
    public void beforeCompletion() {
      log(name);
    }
  }
}
