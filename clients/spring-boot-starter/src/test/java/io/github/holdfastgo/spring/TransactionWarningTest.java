package io.github.holdfastgo.spring;

import static io.github.holdfastgo.spring.TestApplication.inTransaction;
import static org.assertj.core.api.Assertions.assertThat;

import io.github.holdfastgo.HoldfastClient;
import io.github.holdfastgo.testing.FakeClient;
import java.util.List;
import java.util.function.Consumer;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;
import org.springframework.boot.autoconfigure.AutoConfigurations;
import org.springframework.boot.autoconfigure.aop.AopAutoConfiguration;
import org.springframework.boot.test.context.runner.ApplicationContextRunner;
import org.springframework.boot.test.system.CapturedOutput;
import org.springframework.boot.test.system.OutputCaptureExtension;
import org.springframework.transaction.annotation.Propagation;
import org.springframework.transaction.annotation.Transactional;

@ExtendWith(OutputCaptureExtension.class)
class TransactionWarningTest {
  static class Sales {
    @Locked("'stock'")
    @Transactional
    void buy() {}

    @Locked("#name")
    void under(String name, Runnable body) {
      body.run();
    }

    @Locked("'stock'")
    @Transactional(propagation = Propagation.REQUIRES_NEW)
    void requiresNew() {}

    @Locked("'stock'")
    @Transactional(propagation = Propagation.NOT_SUPPORTED)
    void notSupported() {}

    @Idempotent("'payment'")
    void pay() {}
  }

  @Test
  void warnsOnceForEachMethod(CapturedOutput output) {
    withSales(
        sales -> {
          sales.buy();
          sales.under("other", () -> inTransaction(sales::buy));
          inTransaction(() -> sales.under("other", () -> {}));
          inTransaction(sales::buy);
        });
    assertThat(warnings(output))
        .satisfiesExactly(
            line -> assertThat(line).contains("WARN", "Sales.buy"),
            line -> assertThat(line).contains("WARN", "Sales.under"));
  }

  @Test
  void isSilentUnlessTheTransactionIsOlderThanTheLock(CapturedOutput output) {
    withSales(
        sales -> {
          sales.buy();
          sales.under("stock", () -> inTransaction(sales::buy));
          inTransaction(sales::requiresNew);
          inTransaction(sales::notSupported);
          inTransaction(sales::pay);
        });
    assertThat(warnings(output)).isEmpty();
  }

  private static void withSales(Consumer<Sales> test) {
    new ApplicationContextRunner()
        .withConfiguration(
            AutoConfigurations.of(AopAutoConfiguration.class, HoldfastAutoConfiguration.class))
        .withBean(HoldfastClient.class, FakeClient::new)
        .withBean(Sales.class)
        .run(context -> test.accept(context.getBean(Sales.class)));
  }

  private static List<String> warnings(CapturedOutput output) {
    return output.getAll().lines().filter(line -> line.contains("caller's transaction")).toList();
  }
}
