package io.github.holdfastgo.spring;

import static org.assertj.core.api.Assertions.assertThat;

import io.github.holdfastgo.testing.FakeClient;
import java.util.Map;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.boot.autoconfigure.AutoConfigurations;
import org.springframework.boot.test.context.runner.ApplicationContextRunner;
import org.springframework.core.env.SystemEnvironmentPropertySource;

class PropertyCheckTest {
  static class Work {
    @Locked(value = "'a'", waitTime = "${lockWait:0}", ttl = "${lockTtl:}")
    void locked() {}

    @Idempotent(value = "'b'", retention = "${retention:}")
    void once() {}

    @ScheduledJob(value = "c", holdAtLeast = "${hold:5m}", expect = "${expect:}")
    void job() {}
  }

  private final ApplicationContextRunner application =
      new ApplicationContextRunner()
          .withConfiguration(AutoConfigurations.of(HoldfastAutoConfiguration.class))
          .withBean(FakeClient.class, () -> new FakeClient())
          .withBean(Work.class);

  @ParameterizedTest
  @ValueSource(
      strings = {
        "holdfast.ttl",
        "holdfast.timeout",
        "holdfast.wait-time",
        "holdfast.waitTime",
        "lockWait",
        "lockTtl",
        "retention",
        "hold",
        "expect"
      })
  void refusesADurationWithoutAUnit(String property) {
    assertRefused(application.withPropertyValues(property + "=${n}", "n=1800"), "1800s");
  }

  @Test
  void refusesAVariableWithoutAUnit() {
    assertRefused(withVariables(Map.of("HOLDFAST_WAIT_TIME", "5")), "holdfast.wait-time is 5");
  }

  @ParameterizedTest
  @ValueSource(
      strings = {
        "holdfast.lease-time",
        "holdfast.url",
        "holdfast.redis.url",
        "holdfast.ttl.seconds"
      })
  void refusesAnUnknownPropertyWithoutShowingItsValue(String property) {
    application
        .withPropertyValues(property + "=secret")
        .run(context ->
            assertThat(context)
                .getFailure()
                .hasMessageContainingAll(property, "wait-time")
                .hasMessageNotContaining("secret"));
  }

  @Test
  void acceptsEverySpellingAndTheVariablesOfOtherPrograms() {
    withVariables(
            Map.of(
                "HOLDFAST_STORE", "redis://127.0.0.1",
                "HOLDFAST_TEST_URL", "http://127.0.0.1",
                "HOLDFAST_TOKEN", "7",
                "HOLDFAST_SERVICE_HOST", "10.0.0.1",
                "HOLDFAST_PORT", "tcp://10.0.0.1:4653",
                "HOLDFAST_PORT_4653_TCP_PORT", "4653"))
        .withPropertyValues(
            "holdfast.urls[0]=http://127.0.0.1",
            "holdfast.waitTime=0",
            "holdfast.access_token=a",
            "holdfast.ttl=PT30S",
            "holdfast.timeout=",
            "holdfastd.other=1",
            "HOLDFAST_STORE=from a .env file")
        .withSystemProperties("holdfast.tmpdir=" + System.getProperty("java.io.tmpdir"))
        .run(context -> assertThat(context).hasNotFailed());
  }

  private ApplicationContextRunner withVariables(Map<String, Object> variables) {
    var source = new SystemEnvironmentPropertySource("test-systemEnvironment", variables);
    return application.withInitializer(
        context -> context.getEnvironment().getPropertySources().addFirst(source));
  }

  private static void assertRefused(ApplicationContextRunner runner, String text) {
    runner.run(context -> assertThat(context).getFailure().hasMessageContainingAll("unit", text));
  }
}
