package io.github.holdfastgo.spring;

import static io.github.holdfastgo.spring.TestApplication.CONTEXT;
import static io.github.holdfastgo.spring.TestApplication.JDBC;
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
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import io.github.holdfastgo.HeldTooLongException;
import io.github.holdfastgo.HoldfastException;
import io.github.holdfastgo.Lease;
import io.github.holdfastgo.LockHeldException;
import io.github.holdfastgo.LockLostException;
import io.github.holdfastgo.spring.TestApplication.Body;
import io.github.holdfastgo.spring.TestApplication.Owner;
import java.io.IOException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.EnumSource;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.transaction.TransactionSystemException;
import org.springframework.transaction.annotation.Propagation;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.transaction.support.TransactionTemplate;

class LockedTest {
  record Order(Long id) {}

  static class Service {
    @Locked("#name")
    @Transactional
    void transactional(String name, Body body) throws Exception {
      body.run();
    }

    @Locked("#name")
    @Transactional(propagation = Propagation.REQUIRES_NEW)
    void requiresNew(String name, Body body) throws Exception {
      body.run();
    }

    @Locked("#name")
    @Transactional(propagation = Propagation.NESTED)
    void nested(String name, Body body) throws Exception {
      body.run();
    }

    @Locked("#name")
    void plain(Object name, Body body) {
      unchecked(body);
    }

    @Locked("'orders/' + #id")
    void byId(Object id, Body body) {
      unchecked(body);
    }

    @Locked("'orders/' + #order.id")
    void byProperty(Order order) {}

    @Locked("#ids.!['orders/' + #this]")
    void byIds(List<?> ids, Body body) {
      unchecked(body);
    }

    @Locked("'orders/' + #misspelled")
    void misspelled(String id) {}

    @Locked("orders")
    void unquoted() {}

    @Locked("'orders/' + @environment.getProperty(#p0, #p1) + (#p1 ?: '/none')")
    void withBean(String property, String fallback, Body body) {
      unchecked(body);
    }

    @Locked(value = "#name", waitTime = "${test.wait}")
    void impatient(String name) {}

    @Locked(value = "#name", shared = true, waitTime = "0")
    void shared(String name, Body body) {
      unchecked(body);
    }

    @Locked(value = "#name", limit = 2, waitTime = "0")
    void limited(String name, Body body) {
      unchecked(body);
    }

    @Locked(value = "#name", ttl = "1h", holdAtLeast = "30m")
    Duration lingering(String name) {
      return CurrentLease.get().remaining();
    }

    @Locked(value = "#name", holdAtMost = "1ms")
    @Transactional
    void bounded(String name, Body body) throws Exception {
      body.run();
    }
  }

  private final Service service = CONTEXT.getBean(Service.class);
  private final String name = uniqueName();

  @AfterEach
  void repairTransactions() {
    TRANSACTIONS.reset();
  }

  /** With a full heap, Spring may never get to end the caller's transaction. */
  @Test
  void outOfMemoryErrorReleasesTheLockAndPreventsTheCommit() {
    Body exhausting =
        () -> {
          insert(name);
          throw new OutOfMemoryError();
        };
    Body caller =
        () -> {
          assertThatThrownBy(() -> service.plain(name, exhausting))
              .isInstanceOf(OutOfMemoryError.class);
          assertThat(isHeld(name)).isFalse();
        };
    assertThatThrownBy(() -> inTransaction(caller)).isInstanceOf(LockLostException.class);
    assertThat(rows(name)).isZero();
  }

  @ParameterizedTest
  @CsvSource({"METHOD, 0", "METHOD, 5", "CALLER, 0", "CALLER, 5"})
  void losesNoIncrements(Owner owner, int commitMillis) {
    insert(name);
    TRANSACTIONS.onCommit = () -> unchecked(() -> Thread.sleep(commitMillis));
    Body increment =
        () -> JDBC.update("UPDATE items SET quantity = ? WHERE name = ?", quantity() + 1, name);
    Callable<Void> worker =
        () -> {
          for (int i = 0; i < 25; i++) {
            owner.run(() -> service.transactional(name, increment));
          }
          return null;
        };
    var workers = new ArrayList<CompletableFuture<Void>>();
    for (int i = 0; i < 8; i++) {
      workers.add(onAnotherThread(worker));
    }
    workers.forEach(CompletableFuture::join);
    assertThat(quantity()).isEqualTo(200);
  }

  private void insertAndLose() {
    insert(name);
    lose(CurrentLease.get());
  }

  private int quantity() {
    return JDBC.queryForObject("SELECT quantity FROM items WHERE name = ?", Integer.class, name);
  }

  @Test
  void acquiresBeforeTheTransactionBegins() throws Exception {
    var held = new ArrayList<Boolean>();
    TRANSACTIONS.onBegin = () -> held.add(isHeld(name));
    TRANSACTIONS.onCommit = () -> held.add(isHeld(name));
    service.transactional(name, () -> {});
    assertThat(held).containsExactly(true, true);
    assertThat(isHeld(name)).isFalse();
  }

  @Test
  void reentersUntilTheCallersTransactionEnds() {
    inTransactionThatRollsBack(() -> {
      service.transactional(name, () -> service.plain(name, () -> {}));
      service.transactional(name, () -> {});
      service.requiresNew(name, () -> {});
      assertThat(isHeld(name)).isTrue();
    });
    assertThat(isHeld(name)).isFalse();
  }

  @Test
  void keepsTheLockOfAMethodThatThrewInTheCallersTransaction() {
    Body fail =
        () -> {
          throw new IOException();
        };
    inTransaction(() -> {
      assertThatThrownBy(() -> service.transactional(name, fail)).isInstanceOf(IOException.class);
      assertThat(isHeld(name)).isTrue();
    });
    assertThat(isHeld(name)).isFalse();
  }

  @Test
  void releasesAfterANewTransactionButNotAfterASavepoint() {
    inTransaction(() -> {
      service.requiresNew(name, () -> {});
      assertThat(isHeld(name)).isFalse();
      service.nested(name, () -> {});
      assertThat(isHeld(name)).isTrue();
    });
    assertThat(isHeld(name)).isFalse();
  }

  @ParameterizedTest
  @EnumSource
  void rollsBackAfterALoss(Owner owner) {
    Body body = this::insertAndLose;
    assertThatThrownBy(() -> owner.run(() -> service.transactional(name, body)))
        .isInstanceOf(LockLostException.class);
    assertThat(rows(name)).isZero();
  }

  @Test
  void rollsBackATransactionThatTheMethodBeginsItself() {
    Body body =
        () -> {
          lose(CurrentLease.get());
          service.plain(uniqueName(), () -> inTransaction(() -> insert(name)));
        };
    assertThatThrownBy(() -> service.plain(name, body)).isInstanceOf(LockLostException.class);
    assertThat(rows(name)).isZero();
  }

  @Test
  void rollsBackWithATransactionManagerThatIsNotABean() {
    var template = new TransactionTemplate(new JdbcTransactionManager(JDBC.getDataSource()));
    Body body = () -> service.plain(name, this::insertAndLose);
    assertThatThrownBy(() -> template.executeWithoutResult(status -> unchecked(body)))
        .isInstanceOf(LockLostException.class);
    assertThat(rows(name)).isZero();
  }

  @Test
  void checksALockThatWasTakenJustBeforeTheCommit() {
    var callback =
        new TransactionSynchronization() {
          @Override
          public void beforeCommit(boolean readOnly) {
            service.plain(name, () -> insertAndLose());
          }
        };
    assertThatThrownBy(() ->
            inTransaction(
                () -> TransactionSynchronizationManager.registerSynchronization(callback)))
        .isInstanceOf(LockLostException.class);
    assertThat(rows(name)).isZero();
  }

  @Test
  void releasesLocksThatWereTakenAfterTheCommit() {
    var callback =
        new TransactionSynchronization() {
          @Override
          public void afterCommit() {
            service.plain(name, () -> insert(name));
          }

          @Override
          public void afterCompletion(int status) {
            service.plain(name, () -> insert(name));
          }
        };
    inTransaction(() -> TransactionSynchronizationManager.registerSynchronization(callback));
    assertThat(rows(name)).isEqualTo(2);
    assertThat(isHeld(name)).isFalse();
  }

  @ParameterizedTest
  @EnumSource
  void doesNotFailACallThatHasCommitted(Owner owner) {
    Body body =
        () -> {
          Lease lease = CurrentLease.get();
          TRANSACTIONS.onCommit = () -> lose(lease);
          insert(name);
        };
    owner.run(() -> service.transactional(name, body));
    assertThat(rows(name)).isOne();
  }

  @ParameterizedTest
  @EnumSource
  void releasesAfterAFailedCommit(Owner owner) {
    TRANSACTIONS.onCommit =
        () -> {
          throw new TransactionSystemException("connection reset");
        };
    assertThatThrownBy(() -> owner.run(() -> service.transactional(name, () -> {})))
        .isInstanceOf(TransactionSystemException.class);
    assertThat(isHeld(name)).isFalse();
  }

  @Test
  void reportsALossWithoutATransaction() {
    assertThatThrownBy(() -> service.plain(name, () -> lose(CurrentLease.get())))
        .isInstanceOf(LockLostException.class);
  }

  @Test
  void computesNames() {
    service.byId(name, () -> assertThat(isHeld("orders/" + name)).isTrue());
    service.byId("null@" + name, () -> assertThat(isHeld("orders/null@" + name)).isTrue());
    service.byId(Owner.CALLER, () -> assertThat(isHeld("orders/CALLER")).isTrue());
    service.byIds(List.of("@" + name), () -> assertThat(isHeld("orders/@" + name)).isTrue());
    service.withBean("test.wait", null, () -> assertThat(isHeld("orders/0s/none")).isTrue());
  }

  @Test
  void acquiresEveryNameOfACollection() {
    List<String> names = List.of(name + "/b", name + "/a", name + "/b");
    service.plain(names, () -> assertThat(names).allMatch(TestApplication::isHeld));
    service.plain(
        names,
        () ->
            assertThat(CurrentLease.all())
                .map(Lease::name)
                .containsExactly(name + "/a", name + "/b"));
    assertThatThrownBy(CurrentLease::get).hasMessageContaining("bypasses the proxy");
    assertThat(names).noneMatch(TestApplication::isHeld);
    service.plain(List.of(), () -> insert(name));
    assertThat(rows(name)).isOne();
  }

  @Test
  void rejectsNamesThatWouldBeWrong() {
    assertInvalid(() -> service.plain(null, () -> {}), "is null");
    assertInvalid(() -> service.byId(null, () -> {}), "is null");
    assertInvalid(() -> service.byProperty(new Order(null)), "is null");
    assertInvalid(() -> service.byProperty(null), "'orders/' + #order.id");
    assertInvalid(() -> service.byId(new Object(), () -> {}), "has no toString");
    assertInvalid(() -> service.byIds(Arrays.asList(7, null), () -> {}), "is null");
    assertInvalid(() -> service.byIds(List.of(new Object()), () -> {}), "has no toString");
    assertInvalid(() -> service.misspelled("7"), "#misspelled is null (the parameters are [id])");
    assertInvalid(service::unquoted, "single quotes");
  }

  private static void assertInvalid(Body call, String message) {
    assertThatThrownBy(call::run)
        .isInstanceOf(IllegalArgumentException.class)
        .hasMessageContaining(message);
  }

  @Test
  void readersExcludeOnlyWriters() {
    Body read = () -> service.shared(name, () -> {});
    Body write = () -> service.impatient(name);
    service.shared(
        name, () -> assertThat(List.of(admits(read), admits(write))).containsExactly(true, false));
  }

  @Test
  void semaphoreAdmitsItsLimit() {
    Body third = () -> service.limited(name, () -> {});
    Body second = () -> service.limited(name, () -> assertThat(admits(third)).isFalse());
    service.limited(name, () -> assertThat(admits(second)).isTrue());
  }

  /** Reports whether another thread gets the lock. */
  private static boolean admits(Body call) {
    Callable<Boolean> attempt =
        () -> {
          try {
            call.run();
            return true;
          } catch (LockHeldException e) {
            return false;
          }
        };
    return onAnotherThread(attempt).join();
  }

  @Test
  void appliesTheTtlAndTheMinimumHoldTime() {
    assertThat(service.lingering(name)).isGreaterThan(Duration.ofMinutes(30));
    assertThat(isHeld(name)).isTrue();
  }

  @Test
  void rollsBackAfterTheMaximumHoldTime() {
    Body body =
        () -> {
          insert(name);
          Thread.sleep(20);
        };
    assertThatThrownBy(() -> service.bounded(name, body)).isInstanceOf(HeldTooLongException.class);
    assertThat(rows(name)).isZero();
  }

  @Test
  void anInterruptEndsTheWait() throws Exception {
    try (Lease held = onAnotherThread(() -> LOCKS.acquire(name)).join()) {
      Thread.currentThread().interrupt();
      assertThatThrownBy(() -> service.transactional(name, () -> {}))
          .isInstanceOf(InterruptedException.class);

      Thread.currentThread().interrupt();
      assertThatThrownBy(() -> service.plain(name, () -> {}))
          .isInstanceOf(HoldfastException.class)
          .hasCauseInstanceOf(InterruptedException.class);
      assertThat(Thread.interrupted()).isTrue();
    }
  }
}
