package io.github.holdfastgo.spring;

import static io.github.holdfastgo.spring.TestApplication.TRANSACTIONS;
import static io.github.holdfastgo.spring.TestApplication.inTransaction;
import static io.github.holdfastgo.spring.TestApplication.unchecked;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import io.github.holdfastgo.HoldfastClient;
import io.github.holdfastgo.IdempotentRun;
import io.github.holdfastgo.JobOptions;
import io.github.holdfastgo.LockEvent;
import io.github.holdfastgo.LockOptions;
import io.github.holdfastgo.OnceOptions;
import io.github.holdfastgo.spring.TestApplication.Body;
import io.github.holdfastgo.testing.FakeClient;
import java.time.Duration;
import java.time.Instant;
import java.time.temporal.ChronoUnit;
import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.locks.Lock;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.LockProvider;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.EnumSource;
import org.springframework.boot.autoconfigure.AutoConfigurations;
import org.springframework.boot.test.context.runner.ApplicationContextRunner;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Scope;
import org.springframework.context.annotation.ScopedProxyMode;
import org.springframework.integration.support.locks.LockRegistry;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.transaction.support.TransactionTemplate;

class ClientInTransactionTest {
  private final List<LockEvent> events = new CopyOnWriteArrayList<>();
  private final FakeClient locks = new FakeClient(HoldfastClient.builder().onEvent(events::add));
  private int runs;

  private final ApplicationContextRunner application =
      new ApplicationContextRunner()
          .withConfiguration(AutoConfigurations.of(HoldfastAutoConfiguration.class))
          .withBean(HoldfastClient.class, () -> locks);

  enum Use {
    ACQUIRE,
    TRY_ACQUIRE,
    WITH_LOCK,
    SEVERAL_LOCKS,
    JAVA_LOCK,
    READ_LOCK,
    LEAD,
    ONCE,
    BEGIN,
    JOB,
    DAILY_JOB
  }

  private void use(Use use, boolean optOut) throws InterruptedException {
    var lock = LockOptions.defaults();
    var once = OnceOptions.defaults();
    var job =
        use == Use.JOB
            ? JobOptions.holdAtLeast(Duration.ofMinutes(1))
            : JobOptions.oncePer(ChronoUnit.DAYS);
    if (optOut) {
      lock = lock.withInTransaction();
      once = once.withInTransaction();
      job = job.withInTransaction();
    }
    String name = "stock/" + runs;
    switch (use) {
      case ACQUIRE -> locks.acquire(name, lock).close();
      case TRY_ACQUIRE -> locks.tryAcquire(name, lock).orElseThrow().close();
      case WITH_LOCK -> locks.withLock(name, lock, lease -> null);
      case SEVERAL_LOCKS -> locks.withLock(List.of(name, "z"), lock, leases -> null);
      case JAVA_LOCK -> lockAndUnlock(locks.getLock(name, lock));
      case READ_LOCK -> lockAndUnlock(locks.getReadWriteLock(name, lock).readLock());
      case LEAD -> locks.lead(name, lock, lease -> null);
      case ONCE -> locks.once(name, String.class, once, lease -> "sent");
      case BEGIN -> locks.begin(name, once).finish();
      case JOB, DAILY_JOB -> assertThat(locks.runJob(name, job, lease -> {})).isTrue();
    }
    runs++;
  }

  private static void lockAndUnlock(Lock lock) {
    assertThat(lock.tryLock()).isTrue();
    lock.unlock();
  }

  private static void assertRefused(Body call) {
    assertThatThrownBy(call::run)
        .isInstanceOf(IllegalStateException.class)
        .hasMessageContainingAll("stock/", "begin the transaction inside", "withInTransaction()");
  }

  @ParameterizedTest
  @EnumSource
  void refusesBeforeItTakesTheLock(Use use) {
    application.run(context -> {
      inTransaction(() -> assertRefused(() -> use(use, false)));
      assertThat(events).isEmpty();
      use(use, false);
      inTransaction(() -> use(use, true));
    });
    assertThat(runs).isEqualTo(2);
  }

  @ParameterizedTest
  @EnumSource
  void runsWhereNoTransactionCanCommitItsWork(Use use) {
    Body call = () -> use(use, false);
    var readOnly = new TransactionTemplate(TRANSACTIONS);
    readOnly.setReadOnly(true);
    application.run(context -> {
      readOnly.executeWithoutResult(status -> unchecked(call));
      with(TransactionDefinition.PROPAGATION_SUPPORTS, call);
      inTransaction(() -> with(TransactionDefinition.PROPAGATION_NOT_SUPPORTED, call));
      inTransaction(() -> afterCommit(call));
      inTransaction(() -> afterCompletion(call));
    });
    assertThat(runs).isEqualTo(5);
  }

  @Test
  void anotherCommitDoesNotHideATransactionThatIsOpen() {
    Body refused = () -> assertRefused(() -> use(Use.WITH_LOCK, false));
    application.run(context ->
        inTransaction(() -> {
          with(TransactionDefinition.PROPAGATION_REQUIRES_NEW, () -> {});
          with(TransactionDefinition.PROPAGATION_NESTED, () -> {});
          refused.run();
          afterCommit(() -> with(TransactionDefinition.PROPAGATION_REQUIRES_NEW, refused));
        }));
  }

  @Test
  void allowsASemaphoreAndTheReentryOfAnEnclosingLock() {
    var reentrant = LockOptions.defaults().withReentrant();
    Body body =
        () -> {
          locks.acquire("pool", LockOptions.defaults().withLimit(3)).close();
          locks.acquire("outer", reentrant).close();
          lockAndUnlock(locks.getLock("outer"));
          assertRefused(() -> locks.acquireAll(List.of("outer", "stock/1"), reentrant));
        };
    application.run(context -> {
      try (var outer = locks.acquire("outer")) {
        inTransaction(body);
      }
    });
  }

  @Test
  void aRunMayFinishAfterTheCommit() {
    application.run(context -> {
      inTransaction(() -> {
        IdempotentRun run = locks.begin("key", OnceOptions.defaults().withInTransaction());
        afterCommit(() -> run.finish("first"));
      });
      assertThat(locks.<String, RuntimeException>once("key", String.class, lease -> "second"))
          .isEqualTo("first");
    });
  }

  @Test
  void registryAndAdoptionAreRefused() {
    application.run(context -> {
      String handle = locks.acquire("detached").detach();
      var lock = context.getBean(LockRegistry.class).obtain("group");
      inTransaction(() -> {
        assertThatThrownBy(lock::lock).hasMessageContaining("inside a transaction");
        assertThatThrownBy(() -> locks.adopt(handle))
            .hasMessageContaining("adoptInTransaction")
            .hasMessageNotContaining(handle);
        locks.adoptInTransaction(handle).close();
      });
      lockAndUnlock(lock);
    });
  }

  @Test
  void shedLockFollowsItsOwnContract() {
    var task = new LockConfiguration(Instant.now(), "task", Duration.ofMinutes(1), Duration.ZERO);
    application.run(context ->
        inTransaction(() -> context.getBean(LockProvider.class).lock(task).orElseThrow().unlock()));
  }

  /** Spring Cloud's RefreshScope puts such a proxy, whose fields are null, in front of a bean. */
  static class ProxiedClient {
    @Bean
    @Scope(proxyMode = ScopedProxyMode.TARGET_CLASS)
    HoldfastClient locks() {
      return HoldfastClient.builder().urls(TestApplication.DAEMON).build();
    }
  }

  @Test
  void coversAClientBehindAScopedProxy() {
    new ApplicationContextRunner()
        .withConfiguration(AutoConfigurations.of(HoldfastAutoConfiguration.class))
        .withUserConfiguration(ProxiedClient.class)
        .run(context -> {
          HoldfastClient proxy = context.getBean(HoldfastClient.class);
          inTransaction(() -> assertRefused(() -> proxy.withLock("stock/1", lease -> null)));
        });
  }

  private static void with(int propagation, Body body) {
    var template = new TransactionTemplate(TRANSACTIONS);
    template.setPropagationBehavior(propagation);
    template.executeWithoutResult(status -> unchecked(body));
  }

  private static void afterCommit(Body body) {
    TransactionSynchronizationManager.registerSynchronization(
        new TransactionSynchronization() {
          @Override
          public void afterCommit() {
            unchecked(body);
          }
        });
  }

  /** This is when a TransactionalEventListener runs. */
  private static void afterCompletion(Body body) {
    TransactionSynchronizationManager.registerSynchronization(
        new TransactionSynchronization() {
          @Override
          public void afterCompletion(int status) {
            unchecked(body);
          }
        });
  }
}
