package io.github.holdfastgo.spring;

import static io.github.holdfastgo.spring.TestApplication.inTransaction;
import static io.github.holdfastgo.spring.TestApplication.uniqueName;
import static org.assertj.core.api.Assertions.assertThat;

import io.github.holdfastgo.HoldfastClient;
import io.github.holdfastgo.testing.FakeClient;
import jakarta.persistence.EntityManager;
import java.lang.reflect.Proxy;
import java.util.List;
import java.util.function.Consumer;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;
import org.springframework.boot.autoconfigure.AutoConfigurations;
import org.springframework.boot.autoconfigure.aop.AopAutoConfiguration;
import org.springframework.boot.test.context.runner.ApplicationContextRunner;
import org.springframework.boot.test.system.CapturedOutput;
import org.springframework.boot.test.system.OutputCaptureExtension;
import org.springframework.orm.jpa.EntityManagerHolder;
import org.springframework.transaction.support.TransactionSynchronizationManager;

@ExtendWith(OutputCaptureExtension.class)
class OpenInViewTest {
  static class Sales {
    @Locked("#name")
    void buy(String name) {}

    @Idempotent("#name")
    void pay(String name) {}
  }

  @Test
  void lockedMethodWarnsOnce(CapturedOutput output) {
    withSales(
        sales -> {
          withEntityManager(() -> sales.buy(uniqueName()));
          withEntityManager(() -> sales.buy(uniqueName()));
          withEntityManager(() -> sales.pay(uniqueName()));
        });
    assertThat(warnings(output)).singleElement().asString().contains("WARN", "Sales.buy");
  }

  @Test
  void idempotentMethodWarns(CapturedOutput output) {
    withSales(sales -> withEntityManager(() -> sales.pay(uniqueName())));
    assertThat(warnings(output)).singleElement().asString().contains("WARN", "Sales.pay");
  }

  @Test
  void callWithoutAnEntityManagerDoesNotWarn(CapturedOutput output) {
    withSales(sales -> withResource(new Object(), () -> sales.buy(uniqueName())));
    assertThat(warnings(output)).isEmpty();
  }

  @Test
  void entityManagerOfTheCallersTransactionDoesNotWarn(CapturedOutput output) {
    withSales(sales -> inTransaction(() -> withEntityManager(() -> sales.buy(uniqueName()))));
    assertThat(warnings(output)).isEmpty();
  }

  /** Starts a new application, because each warns only once. */
  private static void withSales(Consumer<Sales> test) {
    new ApplicationContextRunner()
        .withConfiguration(
            AutoConfigurations.of(AopAutoConfiguration.class, HoldfastAutoConfiguration.class))
        .withBean(HoldfastClient.class, FakeClient::new)
        .withBean(Sales.class)
        .run(context -> test.accept(context.getBean(Sales.class)));
  }

  /** Binds an entity manager as open-in-view does. Any use of it fails the test. */
  private static void withEntityManager(Runnable request) {
    Object untouchable =
        Proxy.newProxyInstance(
            EntityManager.class.getClassLoader(),
            new Class<?>[] {EntityManager.class},
            (proxy, method, arguments) -> {
              throw new AssertionError("the starter called " + method);
            });
    withResource(new EntityManagerHolder((EntityManager) untouchable), request);
  }

  private static void withResource(Object resource, Runnable request) {
    var key = new Object();
    TransactionSynchronizationManager.bindResource(key, resource);
    try {
      request.run();
    } finally {
      TransactionSynchronizationManager.unbindResource(key);
    }
  }

  private static List<String> warnings(CapturedOutput output) {
    return output
        .getAll()
        .lines()
        .filter(line -> line.contains("spring.jpa.open-in-view=false"))
        .toList();
  }
}
