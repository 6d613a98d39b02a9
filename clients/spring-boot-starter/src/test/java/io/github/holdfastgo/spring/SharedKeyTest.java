package io.github.holdfastgo.spring;

import static org.assertj.core.api.Assertions.assertThat;

import io.github.holdfastgo.HoldfastClient;
import io.github.holdfastgo.testing.FakeClient;
import org.junit.jupiter.api.Test;
import org.springframework.boot.autoconfigure.AutoConfigurations;
import org.springframework.boot.autoconfigure.aop.AopAutoConfiguration;
import org.springframework.boot.test.context.runner.ApplicationContextRunner;

class SharedKeyTest {
  static class Shipping {
    @Idempotent("#id")
    void ship(String id) {}

    @Idempotent("'labels/' + #id")
    void printLabel(String id) {}

    @Locked("#id")
    void pack(String id) {}
  }

  static class Receipts {
    @Idempotent("#id")
    void send(String id) {}

    @Idempotent("#id")
    void send(long id) {}
  }

  static class Requests {
    @Idempotent("'requests/' + #key")
    void order(String key) {}

    @Idempotent("'requests/' + #key")
    void refund(String key) {}
  }

  private final ApplicationContextRunner application =
      new ApplicationContextRunner()
          .withConfiguration(
              AutoConfigurations.of(AopAutoConfiguration.class, HoldfastAutoConfiguration.class))
          .withBean(HoldfastClient.class, FakeClient::new)
          .withBean(Shipping.class);

  @Test
  void refusesMethodsThatHaveOneKey() {
    application
        .withBean(Receipts.class)
        .run(context ->
            assertThat(context)
                .getFailure()
                .hasMessageContainingAll(
                    "Shipping.ship(String)", "Receipts.send(String)", "Receipts.send(long)")
                .hasMessageNotContainingAny("printLabel", "pack"));
  }

  @Test
  void acceptsTwoBeansOfOneClassAndKeysThatTheCallerChooses() {
    application
        .withBean("other", Shipping.class)
        .withBean(Requests.class)
        .run(context -> assertThat(context).hasNotFailed());
  }
}
