package io.github.holdfastgo.spring;

import static org.assertj.core.api.Assertions.assertThat;

import io.github.holdfastgo.HoldfastClient;
import io.github.holdfastgo.testing.FakeClient;
import java.util.List;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;
import org.springframework.boot.autoconfigure.AutoConfigurations;
import org.springframework.boot.autoconfigure.aop.AopAutoConfiguration;
import org.springframework.boot.test.context.runner.ApplicationContextRunner;
import org.springframework.boot.test.system.CapturedOutput;
import org.springframework.boot.test.system.OutputCaptureExtension;

@ExtendWith(OutputCaptureExtension.class)
class SharedKeyWarningTest {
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

  private final ApplicationContextRunner application =
      new ApplicationContextRunner()
          .withConfiguration(
              AutoConfigurations.of(AopAutoConfiguration.class, HoldfastAutoConfiguration.class))
          .withBean(HoldfastClient.class, FakeClient::new)
          .withBean(Shipping.class);

  @Test
  void namesTheMethodsThatHaveOneKey(CapturedOutput output) {
    application.withBean(Receipts.class).run(context -> assertThat(context).hasNotFailed());
    assertThat(warnings(output))
        .singleElement()
        .asString()
        .contains("WARN", "Shipping.ship(String)", "Receipts.send(String)", "Receipts.send(long)")
        .doesNotContain("printLabel", "pack");
  }

  @Test
  void isSilentForTwoBeansOfOneClass(CapturedOutput output) {
    application
        .withBean("other", Shipping.class)
        .run(context -> assertThat(context).hasNotFailed());
    assertThat(warnings(output)).isEmpty();
  }

  private static List<String> warnings(CapturedOutput output) {
    return output.getAll().lines().filter(line -> line.contains("have the same key")).toList();
  }
}
