package io.github.holdfastgo.spring;

import static io.github.holdfastgo.spring.TestApplication.TRANSACTIONS;
import static io.github.holdfastgo.spring.TestApplication.inTransaction;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import io.github.holdfastgo.HoldfastClient;
import io.github.holdfastgo.testing.FakeClient;
import java.util.function.Consumer;
import org.junit.jupiter.api.Test;
import org.springframework.boot.autoconfigure.AutoConfigurations;
import org.springframework.boot.autoconfigure.aop.AopAutoConfiguration;
import org.springframework.boot.test.context.runner.ApplicationContextRunner;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.annotation.Propagation;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.transaction.support.TransactionTemplate;

/** Annotated methods in a transaction that their caller has begun. */
class OlderTransactionTest {
  private static int runs;

  static class Sales {
    @Locked("'stock'")
    @Transactional
    void buy() {
      runs++;
    }

    @Locked("#name")
    void under(String name, Runnable body) {
      body.run();
    }

    @Locked(value = "'stock'", inTransaction = true)
    void optedOut() {
      runs++;
    }

    @Locked(value = "'pool'", limit = 2)
    void limited() {
      runs++;
    }

    @Locked("'stock'")
    @Transactional(propagation = Propagation.REQUIRES_NEW)
    void requiresNew() {
      runs++;
    }

    @Locked("'stock'")
    @Transactional(propagation = Propagation.NOT_SUPPORTED)
    void notSupported() {
      runs++;
    }

    @Idempotent("'payment'")
    void pay() {
      runs++;
    }

    @Idempotent(value = "'order'", atMostOnce = true)
    @Locked("'stock'")
    void order() {
      runs++;
    }

    @ScheduledJob(value = "report", holdAtLeast = "5m")
    void report() {
      runs++;
    }

    @ScheduledJob(value = "mail", holdAtLeast = "5m", inTransaction = true)
    void mail() {
      runs++;
    }

    @ScheduledJob(value = "purge", holdAtLeast = "5m")
    @Transactional(propagation = Propagation.REQUIRES_NEW)
    void purge() {
      runs++;
    }
  }

  private final FakeClient locks = new FakeClient();

  @Test
  void refusesALockInASnapshotThatIsOlder() {
    assertRuns(
        1,
        sales -> {
          assertRefused(() -> inSnapshot(sales::buy));
          assertRefused(() -> sales.under("other", () -> inSnapshot(sales::buy)));
          assertRefused(() -> inSnapshot(sales::order));
          assertThat(locks.listLocks("").locks()).isEmpty();
          sales.order(); // the refusal has not used up the key
        });
  }

  @Test
  void allowsALockWhoseReadsAreFreshOrDoNotMatter() {
    assertRuns(
        7,
        sales -> {
          inTransaction(sales::buy); // at READ COMMITTED
          sales.under("stock", () -> inSnapshot(sales::buy));
          inSnapshot(sales::requiresNew);
          inSnapshot(sales::notSupported);
          inSnapshot(sales::limited);
          inSnapshot(sales::optedOut);
          inSnapshot(sales::pay);
        });
  }

  @Test
  void refusesOnlyAJobWhoseWorkTheCallerWouldCommit() {
    assertRuns(
        2,
        sales -> {
          assertRefused(() -> inTransaction(sales::report));
          inTransaction(sales::mail);
          inTransaction(sales::purge);
        });
  }

  private static void assertRefused(Runnable call) {
    assertThatThrownBy(call::run)
        .isInstanceOf(IllegalStateException.class)
        .hasMessageContainingAll("Sales.", "inside a transaction", "inTransaction = true");
  }

  private static void inSnapshot(Runnable body) {
    var template = new TransactionTemplate(TRANSACTIONS);
    template.setIsolationLevel(TransactionDefinition.ISOLATION_REPEATABLE_READ);
    template.executeWithoutResult(status -> body.run());
  }

  private void assertRuns(int expected, Consumer<Sales> test) {
    runs = 0;
    new ApplicationContextRunner()
        .withConfiguration(
            AutoConfigurations.of(AopAutoConfiguration.class, HoldfastAutoConfiguration.class))
        .withBean(HoldfastClient.class, () -> locks)
        .withBean(Sales.class)
        .run(context -> test.accept(context.getBean(Sales.class)));
    assertThat(runs).isEqualTo(expected);
  }
}
