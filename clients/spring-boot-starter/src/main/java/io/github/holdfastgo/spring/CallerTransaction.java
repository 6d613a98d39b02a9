package io.github.holdfastgo.spring;

import io.github.holdfastgo.spring.Call.Outcome;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.IdentityHashMap;
import java.util.List;
import java.util.Map;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;

/**
 * The calls that have returned but whose work is part of a transaction that is still open. Spring
 * suspends a transaction's synchronizations with it, so {@code REQUIRES_NEW} gets its own instance.
 */
final class CallerTransaction implements TransactionSynchronization {
  private final List<Call> calls = new ArrayList<>();
  private final Map<String, Call> latestByKey = new HashMap<>();
  private final Map<Object, Integer> callsBeforeSavepoint = new IdentityHashMap<>();

  /** Reports whether this thread is in a transaction whose end can be observed. */
  static boolean isActive() {
    // Neither is enough alone. With SUPPORTS, synchronization is active without a transaction. In
    // an afterCompletion callback, the transaction still looks active, but synchronization is not.
    return TransactionSynchronizationManager.isActualTransactionActive()
        && TransactionSynchronizationManager.isSynchronizationActive();
  }

  /** Ends the call when the active transaction ends. */
  static void join(Call call) {
    CallerTransaction transaction = current();
    if (transaction == null) {
      transaction = new CallerTransaction();
      TransactionSynchronizationManager.registerSynchronization(transaction);
    }
    transaction.calls.add(call);
    if (call.key() != null) {
      transaction.latestByKey.put(call.key(), call);
    }
  }

  /** Returns the latest call with the key in this thread's transaction, or null. */
  static Call callWithKey(String key) {
    CallerTransaction transaction = current();
    return transaction == null ? null : transaction.latestByKey.get(key);
  }

  /** Throws if a call in this thread's transaction has lost a lock. */
  static void checkCalls() {
    CallerTransaction transaction = current();
    if (transaction != null) {
      transaction.calls.forEach(Call::check);
    }
  }

  private static CallerTransaction current() {
    if (!isActive()) {
      return null;
    }
    for (var synchronization : TransactionSynchronizationManager.getSynchronizations()) {
      if (synchronization instanceof CallerTransaction transaction) {
        return transaction;
      }
    }
    return null;
  }

  @Override
  public void savepoint(Object savepoint) {
    callsBeforeSavepoint.put(savepoint, calls.size());
  }

  /** Rolls the undone calls back. Their locks stay, since the caller may use their reads. */
  @Override
  public void savepointRollback(Object savepoint) {
    // An unknown savepoint is older than the first call.
    int firstUndone = callsBeforeSavepoint.getOrDefault(savepoint, 0);
    calls.subList(firstUndone, calls.size()).forEach(Call::rollBack);
  }

  /** Covers a transaction manager that is not a bean, and so has no {@link Call.Listener}. */
  @Override
  public void beforeCommit(boolean readOnly) {
    calls.forEach(Call::check);
  }

  @Override
  public void afterCompletion(int status) {
    try {
      endCalls(status);
    } catch (Error e) {
      for (int i = 0; i < calls.size(); i++) { // there may be no memory for an iterator
        calls.get(i).releaseAfterError(status == STATUS_COMMITTED);
      }
      throw e;
    }
  }

  private void endCalls(int status) {
    Outcome outcome =
        switch (status) {
          case STATUS_COMMITTED -> Outcome.COMMITTED;
          case STATUS_ROLLED_BACK -> Outcome.ROLLED_BACK;
          default -> Outcome.UNKNOWN;
        };
    for (Call call : calls) {
      call.endAfterTransaction(outcome);
    }
  }
}
