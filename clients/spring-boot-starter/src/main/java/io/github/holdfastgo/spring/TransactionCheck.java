package io.github.holdfastgo.spring;

import io.github.holdfastgo.internal.ClientAccess;
import java.sql.Connection;
import java.sql.SQLException;
import java.util.List;
import org.springframework.jdbc.UncategorizedSQLException;
import org.springframework.jdbc.datasource.ConnectionHolder;
import org.springframework.test.context.transaction.TestTransaction;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.util.ClassUtils;

/**
 * Refuses a call that the transaction on its thread would make unsafe. Each check throws {@link
 * IllegalStateException}.
 */
final class TransactionCheck {
  private static final boolean HAS_JDBC =
      isPresent("org.springframework.jdbc.datasource.ConnectionHolder");
  private static final boolean HAS_TESTS =
      isPresent("org.springframework.test.context.transaction.TestTransaction");

  /** Tells an afterCommit callback, in which the transaction still looks active, from its work. */
  private static final TransactionSynchronization COMMITTING = new TransactionSynchronization() {};

  private static final String CLIENT =
      "lock \"%s\" was requested inside a transaction, and would end before the commit; begin the"
          + " transaction inside the work, or if the work writes nothing in it or the lock outlasts"
          + " it, add withInTransaction() to the options, in a bean of your own for a LockRegistry,"
          + " or call adoptInTransaction instead of adopt";

  private static final String JOB =
      "the @ScheduledJob %s was called inside a transaction, so it would count as done before the"
          + " commit; %s, or if it writes nothing in that transaction, set inTransaction = true";

  private static final String STALE_READS =
      "the @Locked method %s was called inside a transaction that %s, so it could miss what the"
          + " lock's previous holder wrote; put @Locked on the method that begins the transaction,"
          + " or if the method does not depend on such reads, set inTransaction = true";

  private TransactionCheck() {}

  /** Checks a lock, a run or a job from the client, none of which waits for the commit. */
  static void checkClientCall(String name) {
    if (canCommitWork()) {
      throw new IllegalStateException(CLIENT.formatted(name));
    }
  }

  static void checkJob(GuardedMethod method) {
    if (method.allowsTransaction || !canCommitWork()) {
      return;
    }
    if (isTransactionOf(method)) {
      String remedy =
          "its own transaction has begun first, so remove the order from"
              + " @EnableTransactionManagement, or move @Transactional to a method of another bean"
              + " that the job calls";
      throw new IllegalStateException(JOB.formatted(method.name, remedy));
    }
    if (method.joinsTransaction) {
      throw new IllegalStateException(
          JOB.formatted(method.name, "call it from outside any transaction"));
    }
  }

  /**
   * Checks the locks of a {@link Locked} method. They last until the caller's transaction ends, so
   * the only hazard is that the method's reads are answered from a time before the grant.
   */
  static void checkLocks(GuardedMethod method, List<String> names) {
    if (names.isEmpty() || method.lock.isSemaphore() || method.allowsTransaction) {
      return;
    }
    if (!method.joinsTransaction || !canCommitWork() || isTransactionOf(method)) {
      return;
    }
    if (names.stream().allMatch(name -> ClientAccess.get().threadHolds(method.client, name))) {
      return;
    }
    if (OpenInViewCheck.threadHasEntityManager()) {
      throw new IllegalStateException(STALE_READS.formatted(method.name, "caches JPA entities"));
    }
    if (HAS_JDBC && Jdbc.readsFromSnapshot()) {
      throw new IllegalStateException(
          STALE_READS.formatted(method.name, "has an isolation level above READ COMMITTED"));
    }
  }

  /** Takes note that this thread's transaction is about to commit, and accepts no more work. */
  static void markCommitting() {
    if (CallerTransaction.isActive()) {
      TransactionSynchronizationManager.registerSynchronization(COMMITTING);
    }
  }

  /** Reports whether the application has a transaction open on this thread that can still write. */
  private static boolean canCommitWork() {
    return CallerTransaction.isActive()
        && !TransactionSynchronizationManager.isCurrentTransactionReadOnly()
        && !TransactionSynchronizationManager.getSynchronizations().contains(COMMITTING)
        && !(HAS_TESTS && TestTransaction.isActive());
  }

  /** This is true if the application has put the transaction's advice outside the starter's. */
  private static boolean isTransactionOf(GuardedMethod method) {
    return method.name.equals(TransactionSynchronizationManager.getCurrentTransactionName());
  }

  private static boolean isPresent(String className) {
    return ClassUtils.isPresent(className, TransactionCheck.class.getClassLoader());
  }

  /** This is a class of its own because the application may not have Spring JDBC. */
  private static final class Jdbc {
    static boolean readsFromSnapshot() {
      for (Object resource : TransactionSynchronizationManager.getResourceMap().values()) {
        if (resource instanceof ConnectionHolder holder
            && holder.getConnectionHandle() != null
            && isolation(holder.getConnection()) > Connection.TRANSACTION_READ_COMMITTED) {
          return true;
        }
      }
      return false;
    }

    /** Spring knows only a level that the application has declared, and not MySQL's default. */
    private static int isolation(Connection connection) {
      try {
        return connection.getTransactionIsolation();
      } catch (SQLException e) {
        throw new UncategorizedSQLException("reading the isolation level", null, e);
      }
    }
  }
}
