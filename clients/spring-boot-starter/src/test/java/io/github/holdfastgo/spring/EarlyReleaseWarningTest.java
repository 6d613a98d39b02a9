package io.github.holdfastgo.spring;

import static io.github.holdfastgo.spring.TestApplication.TRANSACTIONS;
import static io.github.holdfastgo.spring.TestApplication.inTransaction;
import static io.github.holdfastgo.spring.TestApplication.inTransactionThatRollsBack;
import static io.github.holdfastgo.spring.TestApplication.unchecked;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import io.github.holdfastgo.HoldfastClient;
import io.github.holdfastgo.IdempotentRun;
import io.github.holdfastgo.JobOptions;
import io.github.holdfastgo.LockHeldException;
import io.github.holdfastgo.LockOptions;
import io.github.holdfastgo.OnceOptions;
import io.github.holdfastgo.spring.TransactionWarningTest.Sales;
import io.github.holdfastgo.testing.FakeClient;
import java.time.Duration;
import java.time.ZoneOffset;
import java.time.temporal.ChronoUnit;
import java.util.List;
import java.util.concurrent.locks.Lock;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.EnumSource;
import org.springframework.boot.autoconfigure.AutoConfigurations;
import org.springframework.boot.autoconfigure.aop.AopAutoConfiguration;
import org.springframework.boot.test.context.runner.ApplicationContextRunner;
import org.springframework.boot.test.system.CapturedOutput;
import org.springframework.boot.test.system.OutputCaptureExtension;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Scope;
import org.springframework.context.annotation.ScopedProxyMode;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.transaction.support.TransactionTemplate;

@ExtendWith(OutputCaptureExtension.class)
class EarlyReleaseWarningTest {
  private final FakeClient locks = new FakeClient();

  private final ApplicationContextRunner application =
      new ApplicationContextRunner()
          .withConfiguration(
              AutoConfigurations.of(AopAutoConfiguration.class, HoldfastAutoConfiguration.class))
          .withBean(HoldfastClient.class, () -> locks)
          .withBean(Sales.class);

  enum Use {
    WITH_LOCK,
    ONCE,
    JOB,
    DAILY_JOB,
    JAVA_LOCK;

    void run(HoldfastClient locks, String name) throws InterruptedException {
      switch (this) {
        case WITH_LOCK -> locks.withLock(name, lease -> null);
        case ONCE -> locks.once(name, String.class, lease -> "sent");
        case JOB -> locks.runJob(name, JobOptions.holdAtLeast(Duration.ofMinutes(1)), lease -> {});
        case DAILY_JOB ->
            locks.runJob(name, JobOptions.oncePer(ChronoUnit.DAYS, ZoneOffset.UTC), lease -> {});
        case JAVA_LOCK -> {
          Lock lock = locks.getLock(name);
          lock.lock();
          lock.unlock();
        }
      }
    }
  }

  @ParameterizedTest
  @EnumSource
  void warnsOnceIfALockEndsInATransaction(Use use, CapturedOutput output) {
    application.run(
        context -> {
          use.run(locks, "outside");
          inTransactionThatRollsBack(() -> use.run(locks, "report"));
          inTransaction(() -> use.run(locks, "later"));
        });
    assertThat(warnings(output)).singleElement().asString().contains("WARN", "report");
  }

  @Test
  void isSilentIfNoLockEndsTooEarly(CapturedOutput output) {
    application.run(
        context -> {
          locks.withLock(
              "outer",
              lease -> {
                var reentrant = LockOptions.defaults().withReentrant();
                inTransaction(() -> locks.withLock("outer", reentrant, inner -> null));
                return null;
              });
          inTransaction(() -> locks.acquire("detached").detach());
          inTransaction(() -> locks.acquire("pool", LockOptions.defaults().withLimit(3)).release());
          inTransaction(this::finishAfterCommit);
          inTransaction(this::failToAcquireAll);

          var readOnly = new TransactionTemplate(TRANSACTIONS);
          readOnly.setReadOnly(true);
          readOnly.executeWithoutResult(status -> unchecked(() -> Use.ONCE.run(locks, "read")));

          Sales sales = context.getBean(Sales.class);
          inTransaction(sales::buy);
          inTransaction(sales::notSupported);
          inTransaction(sales::pay);
        });
    assertThat(warnings(output)).isEmpty();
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
  void coversAClientBehindAScopedProxy(CapturedOutput output) {
    new ApplicationContextRunner()
        .withConfiguration(AutoConfigurations.of(HoldfastAutoConfiguration.class))
        .withUserConfiguration(ProxiedClient.class)
        .run(
            context -> {
              HoldfastClient proxy = context.getBean(HoldfastClient.class);
              inTransaction(() -> Use.WITH_LOCK.run(proxy, "proxied"));
            });
    assertThat(warnings(output)).hasSize(1);
  }

  private void finishAfterCommit() throws InterruptedException {
    IdempotentRun run = locks.begin("callback", OnceOptions.defaults());
    TransactionSynchronizationManager.registerSynchronization(
        new TransactionSynchronization() {
          @Override
          public void afterCommit() {
            run.finish();
          }
        });
  }

  private void failToAcquireAll() throws InterruptedException {
    locks.acquire("b").detach();
    var noWait = LockOptions.defaults().withWait(Duration.ZERO);
    assertThatThrownBy(() -> locks.acquireAll(List.of("a", "b"), noWait))
        .isInstanceOf(LockHeldException.class);
  }

  private static List<String> warnings(CapturedOutput output) {
    return output.getAll().lines().filter(line -> line.contains("ended before")).toList();
  }
}
