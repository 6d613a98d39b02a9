package io.github.holdfastgo.spring;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import io.github.holdfastgo.HoldfastClient;
import io.github.holdfastgo.NotRecordedException;
import java.util.function.Supplier;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;
import org.springframework.boot.autoconfigure.AutoConfigurations;
import org.springframework.boot.test.context.runner.ApplicationContextRunner;
import org.springframework.boot.test.system.CapturedOutput;
import org.springframework.boot.test.system.OutputCaptureExtension;

/** Covers an idempotent method without a transaction, whose result cannot be recorded. */
@ExtendWith(OutputCaptureExtension.class)
class NotRecordedTest {
  static class Service {
    @Idempotent("'plain'")
    String plain(Supplier<String> work) {
      return work.get();
    }

    @Idempotent("'locked'")
    @Locked("'account'")
    String locked() {
      return "paid";
    }
  }

  /**
   * Its daemon grants every lock, and then rejects the finish and finds the lock gone. That needs
   * no wait.
   */
  static class FailingClient extends HoldfastClient {
    private static final String LEASE = "{id: 'id', token: '1', ttl_ms: 30000, waited_ms: 0}";

    FailingClient() {
      super(HoldfastClient.builder(), (path, body) -> respond(path));
    }

    private static String respond(String path) {
      return switch (path) {
        case "/v1/acquire" -> LEASE;
        case "/v1/once/begin" -> "{state: 'run', lease: " + LEASE + "}";
        case "/v1/once/finish" -> "{status: 400}";
        default -> "{status: 410}";
      };
    }
  }

  private final ApplicationContextRunner runner =
      new ApplicationContextRunner()
          .withConfiguration(AutoConfigurations.of(HoldfastAutoConfiguration.class))
          .withBean(FailingClient.class)
          .withBean(Service.class);

  @Test
  void logsTheFailureAndReturnsTheResult(CapturedOutput output) {
    runner.run(
        context ->
            assertThat(context.getBean(Service.class).plain(() -> "paid")).isEqualTo("paid"));
    assertThat(output).contains("key plain may run again");
  }

  @Test
  void returnsTheResultAlthoughItsLockIsLostToo() {
    runner.run(context -> assertThat(context.getBean(Service.class).locked()).isEqualTo("paid"));
  }

  @Test
  void doesNotHideTheFailureOfANestedRun() {
    var nested = new NotRecordedException("nested", "another result", null);
    Supplier<String> work =
        () -> {
          throw nested;
        };
    runner.run(
        context ->
            assertThatThrownBy(() -> context.getBean(Service.class).plain(work)).isSameAs(nested));
  }
}
