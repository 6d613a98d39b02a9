package io.github.holdfastgo.spring;

import static io.github.holdfastgo.spring.TestApplication.CONTEXT;
import static io.github.holdfastgo.spring.TestApplication.LOCKS;
import static io.github.holdfastgo.spring.TestApplication.TRANSACTIONS;
import static io.github.holdfastgo.spring.TestApplication.inTransaction;
import static io.github.holdfastgo.spring.TestApplication.inTransactionThatRollsBack;
import static io.github.holdfastgo.spring.TestApplication.insert;
import static io.github.holdfastgo.spring.TestApplication.isHeld;
import static io.github.holdfastgo.spring.TestApplication.lose;
import static io.github.holdfastgo.spring.TestApplication.onAnotherThread;
import static io.github.holdfastgo.spring.TestApplication.rows;
import static io.github.holdfastgo.spring.TestApplication.unchecked;
import static io.github.holdfastgo.spring.TestApplication.uniqueName;
import static io.github.holdfastgo.spring.TestApplication.waitFor;
import static java.nio.charset.StandardCharsets.UTF_8;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import io.github.holdfastgo.ConflictException;
import io.github.holdfastgo.Lease;
import io.github.holdfastgo.LockHeldException;
import io.github.holdfastgo.LockLostException;
import io.github.holdfastgo.NoEffectException;
import io.github.holdfastgo.SelfDeadlockException;
import io.github.holdfastgo.fixture.TestEnvironment;
import io.github.holdfastgo.spring.TestApplication.Body;
import io.github.holdfastgo.spring.TestApplication.Owner;
import java.io.IOException;
import java.time.Instant;
import java.util.AbstractList;
import java.util.ArrayList;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.EnumSource;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.dao.DataIntegrityViolationException;
import org.springframework.transaction.CannotCreateTransactionException;
import org.springframework.transaction.TransactionSystemException;
import org.springframework.transaction.UnexpectedRollbackException;
import org.springframework.transaction.annotation.Propagation;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.transaction.interceptor.TransactionAspectSupport;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;

class IdempotentTest {
  record Receipt(long number, Instant time) {}

  /** A result whose encoding throws an Error, as that of a huge one does when the heap is full. */
  static class Huge extends AbstractList<String> {
    @Override
    public String get(int index) {
      throw new OutOfMemoryError("simulated");
    }

    @Override
    public int size() {
      return 1;
    }
  }

  static class Service {
    @Idempotent(value = "#key", atMostOnce = true)
    @Transactional(propagation = Propagation.MANDATORY)
    void chargeInCallersTransaction(String key) {
      insert(key);
    }

    @Idempotent(value = "#key", atMostOnce = true)
    @Transactional
    void charge(String key, Body body) throws Exception {
      body.run();
    }

    @Idempotent(value = "#key", atMostOnce = true)
    @Transactional(propagation = Propagation.NESTED)
    void chargeInSavepoint(String key, Body body) throws Exception {
      body.run();
    }

    @Idempotent(value = "#key", atMostOnce = true)
    @Transactional(propagation = Propagation.REQUIRES_NEW)
    void chargeInNewTransaction(String key, Body body) throws Exception {
      body.run();
    }

    @Idempotent(value = "#key", atMostOnce = true)
    @Transactional
    Object chargeAndReturn(String key, Object result) {
      return result;
    }

    @Idempotent("#key")
    @Transactional
    void required(String key, Body body) throws Exception {
      body.run();
    }

    @Idempotent("#key")
    @Transactional(propagation = Propagation.REQUIRES_NEW)
    void requiresNew(String key, Body body) throws Exception {
      body.run();
    }

    @Idempotent("#key")
    @Transactional(propagation = Propagation.NESTED)
    void nested(String key, Body body) throws Exception {
      body.run();
    }

    @Idempotent("#key")
    @Transactional(propagation = Propagation.NOT_SUPPORTED)
    void notSupported(String key, Body body) throws Exception {
      body.run();
    }

    @Idempotent("#key")
    @Transactional("otherManager")
    void inOtherDatabase(String key, Body body) throws Exception {
      body.run();
    }

    @Idempotent(value = "#key", atMostOnce = true)
    void plain(String key, Body body) throws Exception {
      body.run();
    }

    @Idempotent(value = "#key", atMostOnce = true)
    @Locked(value = "#key", waitTime = "0")
    @Transactional
    void locked(String key, Body body) throws Exception {
      body.run();
    }

    @Idempotent("#key")
    @Locked("#key")
    void lockedAndRepeatable(String key, Body body) throws Exception {
      body.run();
    }

    @Locked("#name")
    void onlyLocked(String name, Body body) throws Exception {
      body.run();
    }

    @Idempotent(value = "#key", payload = "#payload")
    int echo(String key, Object payload, int result) {
      return result;
    }

    @Idempotent("#key")
    Optional<Receipt> optional(String key, Receipt result) {
      return Optional.ofNullable(result);
    }

    @Idempotent("#key")
    @Transactional
    Object anything(String key, Object result) {
      insert(key);
      return result;
    }

    @Idempotent("#key")
    Object untransacted(String key, Object result) {
      insert(key);
      return result;
    }

    @Transactional(propagation = Propagation.NESTED)
    void inSavepoint(Body body) throws Exception {
      body.run();
    }
  }

  static class Batches<T> {
    @Idempotent("#key")
    List<T> batch(String key, List<T> result) {
      return result;
    }
  }

  static class Receipts extends Batches<Receipt> {}

  private static final Receipt RECEIPT = new Receipt(Long.MAX_VALUE, Instant.EPOCH);

  private final Service service = CONTEXT.getBean(Service.class);
  private final String key = uniqueName();
  private final Body write = () -> insert(key);

  @BeforeEach
  void requireResults() {
    TestEnvironment.requireResults();
  }

  @AfterEach
  void repairTransactions() {
    TRANSACTIONS.reset();
    assertThat(isHeld("once/" + key)).isFalse();
  }

  private Body writeAndThrow(Exception failure) {
    return () -> {
      insert(key);
      throw failure;
    };
  }

  private Body thenRollBack(Body body) {
    return () -> {
      body.run();
      TransactionAspectSupport.currentTransactionStatus().setRollbackOnly();
    };
  }

  private enum State {
    FREE,
    DONE,
    INTERRUPTED
  }

  /** Delivers the key again, with atMostOnce so that an interrupted run shows as a conflict. */
  private State redeliver() {
    var ran = new CompletableFuture<State>();
    try {
      unchecked(() -> service.plain(key, () -> ran.complete(State.FREE)));
    } catch (ConflictException e) {
      assertThat(e.code()).isEqualTo("interrupted");
      return State.INTERRUPTED;
    }
    return ran.getNow(State.DONE);
  }

  private static void assertConflict(Body call, String code) {
    assertThatThrownBy(call::run)
        .isInstanceOfSatisfying(ConflictException.class, e -> assertThat(e.code()).isEqualTo(code));
  }

  @ParameterizedTest
  @EnumSource
  void redeliveryAfterARollbackWritesOneRow(Owner owner) {
    Body fail = () -> service.required(key, writeAndThrow(new IllegalStateException()));
    assertThatThrownBy(() -> owner.run(fail)).isInstanceOf(IllegalStateException.class);
    inTransactionThatRollsBack(() -> service.required(key, write));
    assertThat(rows(key)).isZero();

    owner.run(() -> service.required(key, write));
    owner.run(() -> service.required(key, write));
    assertThat(rows(key)).isOne();
  }

  @ParameterizedTest
  @EnumSource
  void aRollbackInterruptsAnAtMostOnceRun(Owner owner) {
    Body fail = () -> service.charge(key, writeAndThrow(new IllegalStateException()));
    assertThatThrownBy(() -> owner.run(fail)).isInstanceOf(IllegalStateException.class);
    assertConflict(() -> owner.run(() -> service.charge(key, write)), "interrupted");
    assertThat(rows(key)).isZero();
  }

  @Test
  void aRollbackInterruptsAnAtMostOnceRunThatHasReturned() throws Exception {
    service.charge(key + "/own", thenRollBack(write));
    inTransactionThatRollsBack(() -> service.charge(key + "/caller", write));
    inTransaction(() -> service.chargeInNewTransaction(key + "/new", thenRollBack(write)));
    for (String suffix : List.of("/own", "/caller", "/new")) {
      assertConflict(() -> service.charge(key + suffix, write), "interrupted");
    }
  }

  @ParameterizedTest
  @ValueSource(booleans = {true, false})
  void aSavepointRollbackInterruptsAnAtMostOnceRun(boolean ownSavepoint) {
    inTransaction(() -> {
      if (ownSavepoint) {
        service.chargeInSavepoint(key, thenRollBack(write));
      } else {
        service.inSavepoint(thenRollBack(() -> service.charge(key, write)));
      }
      assertConflict(() -> service.charge(key, write), "interrupted");
      assertConflict(() -> service.required(key, write), "interrupted");
    });
    assertThat(redeliver()).isEqualTo(State.INTERRUPTED);
  }

  @ParameterizedTest
  @EnumSource
  void anUnencodableResultInterruptsAnAtMostOnceRun(Owner owner) {
    assertConflict(() -> owner.run(() -> service.chargeAndReturn(key, Double.NaN)), "unencodable");
    assertThat(redeliver()).isEqualTo(State.INTERRUPTED);
  }

  @ParameterizedTest
  @EnumSource
  void noEffectFreesAnAtMostOnceKeyDespiteTheRollback(Owner owner) {
    Body refuse = () -> service.charge(key, writeAndThrow(new NoEffectException("invalid")));
    assertThatThrownBy(() -> owner.run(refuse)).isInstanceOf(NoEffectException.class);
    owner.run(() -> service.charge(key, write));
    assertThat(redeliver()).isEqualTo(State.DONE);
    assertThat(rows(key)).isOne();
  }

  @Test
  void aDuplicateWaitsForTheOutcomeOfTheTransaction() {
    var duplicates = new ArrayList<CompletableFuture<State>>();
    inTransactionThatRollsBack(() -> {
      service.required(key, write);
      duplicates.add(onAnotherThread(this::redeliver));
      waitFor(() -> !LOCKS.inspect("once/" + key).waiters().isEmpty());
    });
    assertThat(duplicates.get(0).join()).isEqualTo(State.FREE);
  }

  @Test
  void rollbackOnlyFreesTheKeyAlthoughTheMethodReturns() throws Exception {
    service.required(key, thenRollBack(write));
    assertThatThrownBy(() -> inTransaction(() -> service.required(key, thenRollBack(write))))
        .isInstanceOf(UnexpectedRollbackException.class);
    assertThat(redeliver()).isEqualTo(State.FREE);
  }

  @ParameterizedTest
  @EnumSource
  void aCheckedExceptionThatCommitsInterruptsTheRun(Owner owner) {
    Body call = () -> service.required(key, writeAndThrow(new IOException()));
    owner.run(() -> assertThatThrownBy(call::run).isInstanceOf(IOException.class));
    assertThat(rows(key)).isOne();
    assertThat(redeliver()).isEqualTo(State.INTERRUPTED);
  }

  @ParameterizedTest
  @EnumSource
  void aRefusedCommitFreesTheKey(Owner owner) {
    TRANSACTIONS.onCommit =
        () -> {
          throw new DataIntegrityViolationException("deferred constraint");
        };
    assertThatThrownBy(() -> owner.run(() -> service.required(key, write)))
        .isInstanceOf(DataIntegrityViolationException.class);
    assertThat(rows(key)).isZero();
    assertThat(redeliver()).isEqualTo(State.FREE);
  }

  @ParameterizedTest
  @EnumSource
  void aCommitWithAnUnknownOutcomeInterruptsTheRun(Owner owner) {
    TRANSACTIONS.onCommit =
        () -> {
          throw new TransactionSystemException("connection reset");
        };
    assertThatThrownBy(() -> owner.run(() -> service.required(key, write)))
        .isInstanceOf(TransactionSystemException.class);
    assertThat(redeliver()).isEqualTo(State.INTERRUPTED);
  }

  @Test
  void aTransactionThatCannotBeginFreesTheKey() {
    TRANSACTIONS.onBegin =
        () -> {
          throw new CannotCreateTransactionException("no connection");
        };
    assertThatThrownBy(() -> service.required(key, write))
        .isInstanceOf(CannotCreateTransactionException.class);
    assertThatThrownBy(() -> service.charge(key, write))
        .isInstanceOf(CannotCreateTransactionException.class);
    assertThat(redeliver()).isEqualTo(State.FREE);
  }

  @ParameterizedTest
  @EnumSource
  void rollsBackAfterALoss(Owner owner) {
    Body body =
        () -> {
          insert(key);
          lose(CurrentLease.get());
        };
    assertThatThrownBy(() -> owner.run(() -> service.required(key, body)))
        .isInstanceOf(LockLostException.class);
    assertThat(rows(key)).isZero();
    assertThat(redeliver()).isEqualTo(State.FREE);
  }

  @ParameterizedTest
  @EnumSource
  void doesNotFailACallThatHasCommittedButCannotRecord(Owner owner) {
    Body body =
        () -> {
          Lease lease = CurrentLease.get();
          TRANSACTIONS.onCommit =
              () -> {
                lose(lease);
                LOCKS.forget(key);
              };
          insert(key);
        };
    owner.run(() -> service.required(key, body));
    assertThat(rows(key)).isOne();
  }

  @Test
  void withoutATransactionAnExceptionInterruptsTheRun() {
    assertThatThrownBy(
            () -> service.plain(key, writeAndThrow(new NoEffectException("refused", null))))
        .isInstanceOf(NoEffectException.class);
    assertThatThrownBy(() -> service.plain(key, writeAndThrow(new IllegalStateException())))
        .isInstanceOf(IllegalStateException.class);
    assertThat(redeliver()).isEqualTo(State.INTERRUPTED);
  }

  @Test
  void noEffectOfANestedCallDoesNotFreeTheOuterKey() throws Exception {
    String inner = uniqueName();
    Body refuse =
        () -> {
          throw new NoEffectException("refused");
        };
    Body outer =
        () -> {
          insert(key);
          service.plain(inner, refuse);
        };
    assertThatThrownBy(() -> service.plain(key, outer)).isInstanceOf(NoEffectException.class);
    assertThat(redeliver()).isEqualTo(State.INTERRUPTED);
    service.plain(inner, () -> {});
  }

  @Test
  void replaysADuplicateInTheSameTransaction() {
    inTransaction(() -> {
      assertThat(service.echo(key, "a", 1)).isOne();
      assertThat(service.echo(key, "a", 2)).isOne();
      assertConflict(() -> service.echo(key, "b", 3), "mismatch");
    });
    assertThat(service.echo(key, "a".getBytes(UTF_8), 4)).isOne();
    assertConflict(() -> service.echo(key, "b", 5), "mismatch");
  }

  @Test
  void retriesInTheSameTransactionUnlessAtMostOnce() {
    Body fail =
        () -> {
          throw new IOException();
        };
    inTransaction(() -> {
      assertThatThrownBy(() -> service.required(key, fail)).isInstanceOf(IOException.class);
      assertConflict(() -> service.charge(key, write), "interrupted");
      service.required(key, write);
      service.required(key, write);
    });
    assertThat(rows(key)).isOne();
    assertThat(redeliver()).isEqualTo(State.DONE);
  }

  @Test
  void countsInterruptionsButNotRollbacks() {
    var counts = new ArrayList<Integer>();
    Body count = () -> counts.add(CurrentLease.interruptions());
    Body fail =
        () -> {
          count.run();
          throw new IOException();
        };
    for (int i = 0; i < 2; i++) {
      assertThatThrownBy(() -> service.lockedAndRepeatable(key, fail))
          .isInstanceOf(IOException.class);
    }
    inTransactionThatRollsBack(() -> service.required(key, count));
    inTransaction(() -> {
      assertThatThrownBy(() -> service.required(key, fail)).isInstanceOf(IOException.class);
      service.required(key, () -> service.onlyLocked(key, count));
    });
    assertThat(counts).containsExactly(0, 1, 2, 2, 3);
    assertThatThrownBy(() -> service.onlyLocked(key, count)).hasMessageContaining("@Idempotent");
  }

  @Test
  void aRunCannotWaitForItself() {
    assertThatThrownBy(() -> service.required(key, () -> service.required(key, write)))
        .isInstanceOf(SelfDeadlockException.class);
  }

  @Test
  void workOutsideTheCallersTransactionSurvivesItsRollback() {
    List<String> keys = List.of(key + "/new", key + "/none", key + "/other");
    inTransactionThatRollsBack(() -> {
      service.requiresNew(keys.get(0), write);
      service.notSupported(keys.get(1), write);
      service.inOtherDatabase(keys.get(2), () -> {});
    });
    for (String done : keys) {
      unchecked(() -> service.plain(done, write));
    }
    assertThat(rows(key)).isEqualTo(2);
  }

  @Test
  void aNewTransactionsRollbackFreesTheKeyAlthoughTheCallerCommits() {
    inTransaction(() -> service.requiresNew(key, thenRollBack(write)));
    assertThat(redeliver()).isEqualTo(State.FREE);
  }

  @Test
  void anInnerTransactionDoesNotDecideTheOutcome() {
    inTransactionThatRollsBack(
        () -> service.required(key, () -> service.requiresNew(uniqueName(), () -> {})));
    assertThat(redeliver()).isEqualTo(State.FREE);
  }

  @Test
  void aNestedMethodNeedsItsSavepointAndTheCallerToCommit() {
    inTransaction(() -> service.nested(key, thenRollBack(write)));
    inTransactionThatRollsBack(() -> service.nested(key, write));
    inTransaction(() -> service.nested(key, write));
    assertThat(rows(key)).isOne();
    assertThat(redeliver()).isEqualTo(State.DONE);
  }

  @Test
  void aSavepointRollbackFreesOnlyTheKeysThatItUndoes() {
    String earlier = uniqueName();
    inTransaction(() -> {
      service.inSavepoint(thenRollBack(() -> service.required(key, write)));
      service.required(earlier, () -> insert(earlier));
      service.inSavepoint(thenRollBack(() -> service.required(key, write)));
    });
    inTransaction(() -> {
      service.required(earlier, () -> insert(earlier));
      service.required(key, write);
    });
    assertThat(rows(earlier)).isOne();
    assertThat(rows(key)).isOne();
  }

  @Test
  void aHeldLockLeavesTheKeyFreeAndDoesNotDelayAReplay() throws Exception {
    try (Lease held = onAnotherThread(() -> LOCKS.acquire(key)).join()) {
      assertThatThrownBy(() -> service.locked(key, write)).isInstanceOf(LockHeldException.class);
    }
    service.locked(key, write);
    try (Lease held = onAnotherThread(() -> LOCKS.acquire(key)).join()) {
      service.locked(key, write);
    }
    assertThat(rows(key)).isOne();
  }

  @Test
  void decodesGenericTypesAndIgnoresLaterChanges() {
    Receipts receipts = CONTEXT.getBean(Receipts.class);
    var original = new ArrayList<>(List.of(RECEIPT));
    inTransaction(() -> {
      receipts.batch(key, original).clear();
      original.clear();
    });
    assertThat(receipts.batch(key, List.of())).containsExactly(RECEIPT);
  }

  @Test
  void decodesOptionalsAndNull() {
    assertThat(service.optional(key, RECEIPT)).contains(RECEIPT);
    assertThat(service.optional(key, null)).contains(RECEIPT);
    assertThat(service.optional(key + "/empty", null)).isEmpty();
    assertThat(service.optional(key + "/empty", RECEIPT)).isEmpty();
    assertThat(service.anything(key + "/null", null)).isNull();
    assertThat(service.anything(key + "/null", "other")).isNull();
  }

  @ParameterizedTest
  @EnumSource
  void anUnencodableResultRollsBack(Owner owner) {
    assertConflict(() -> owner.run(() -> service.anything(key, Double.NaN)), "unencodable");
    assertThat(rows(key)).isZero();
    assertThat(redeliver()).isEqualTo(State.FREE);
  }

  @Test
  void committedWorkWithAnUnencodableResultIsNotRepeated() {
    Body call = () -> service.untransacted(key, Double.NaN);
    inTransaction(() -> {
      assertConflict(call, "unencodable");
      assertConflict(call, "unencodable");
    });
    assertConflict(call, "unencodable");
    assertThat(rows(key)).isOne();
  }

  @Test
  void anErrorWhileEncodingIsNotReplayedAsNull() {
    Body call = () -> service.untransacted(key, new Huge());
    assertThatThrownBy(call::run).isInstanceOf(OutOfMemoryError.class);
    assertConflict(call, "unencodable");
    assertThat(rows(key)).isOne();
  }

  @ParameterizedTest
  @EnumSource
  void anErrorWhileEncodingRollsBack(Owner owner) {
    Body call = () -> service.anything(key, new Huge());
    assertThatThrownBy(() -> owner.run(call)).isInstanceOf(OutOfMemoryError.class);
    assertThat(rows(key)).isZero();
    assertThat(service.anything(key, "small")).isEqualTo("small");
  }

  @ParameterizedTest
  @EnumSource
  void recordsTheResultAlthoughACallbackFailsAfterTheCommit(Owner owner) {
    var callback =
        new TransactionSynchronization() {
          @Override
          public void afterCommit() {
            throw new IllegalStateException("the broker is down");
          }
        };
    Body body = () -> TransactionSynchronizationManager.registerSynchronization(callback);
    assertThatThrownBy(() -> owner.run(() -> service.required(key, body)))
        .hasMessage("the broker is down");
    assertThat(redeliver()).isEqualTo(State.DONE);
  }

  @Test
  void missingMandatoryTransactionLeavesTheKeyFree() {
    assertThatThrownBy(() -> service.chargeInCallersTransaction(key))
        .hasMessageContaining("mandatory");
    inTransaction(() -> service.chargeInCallersTransaction(key));
    assertThat(rows(key)).isOne();
  }
}
