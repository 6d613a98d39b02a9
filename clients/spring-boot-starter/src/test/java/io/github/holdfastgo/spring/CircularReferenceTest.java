package io.github.holdfastgo.spring;

import static org.assertj.core.api.Assertions.assertThat;

import io.github.holdfastgo.testing.FakeClient;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.autoconfigure.AutoConfigurations;
import org.springframework.boot.test.context.runner.ApplicationContextRunner;
import org.springframework.context.annotation.Lazy;
import org.springframework.messaging.handler.annotation.MessageMapping;
import org.springframework.scheduling.annotation.Scheduled;

class CircularReferenceTest {
  /** Declared like JmsListener. */
  @MessageMapping
  @Retention(RetentionPolicy.RUNTIME)
  @interface QueueListener {}

  static class Job {
    @Autowired Job self;

    @Scheduled(cron = "0 0 * * * *")
    @ScheduledJob(value = "report", holdAtLeast = "5m")
    void run() {}
  }

  static class Listener {
    @Autowired Listener self;

    @QueueListener
    @Idempotent("'message'")
    void run() {}
  }

  static class JobWithLazyReference {
    @Autowired @Lazy JobWithLazyReference self;

    @Scheduled(cron = "0 0 * * * *")
    @ScheduledJob(value = "report", holdAtLeast = "5m")
    void run() {}
  }

  static class JobCalledThroughProxy {
    @Autowired JobCalledThroughProxy self;

    @Scheduled(cron = "0 0 * * * *")
    void start() {
      self.run();
    }

    @ScheduledJob(value = "report", holdAtLeast = "5m")
    void run() {}
  }

  private final ApplicationContextRunner runner =
      new ApplicationContextRunner()
          .withAllowCircularReferences(true)
          .withConfiguration(AutoConfigurations.of(HoldfastAutoConfiguration.class))
          .withBean(FakeClient.class, () -> new FakeClient());

  @ParameterizedTest
  @ValueSource(classes = {Job.class, Listener.class})
  void refusesAMethodThatSpringWouldCallWithoutTheProxy(Class<?> type) {
    runner
        .withBean(type)
        .run(context ->
            assertThat(context)
                .getFailure()
                .rootCause()
                .hasMessageContainingAll("circular reference", "@Lazy"));
  }

  @ParameterizedTest
  @ValueSource(classes = {JobWithLazyReference.class, JobCalledThroughProxy.class})
  void acceptsAMethodThatIsCalledThroughTheProxy(Class<?> type) {
    runner.withBean(type).run(context -> assertThat(context).hasNotFailed());
  }
}
