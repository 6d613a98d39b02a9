package io.github.holdfastgo.spring;

import static org.assertj.core.api.Assertions.assertThat;

import io.github.holdfastgo.HoldfastClient;
import io.github.holdfastgo.shedlock.HoldfastLockProvider;
import io.github.holdfastgo.testing.FakeClient;
import java.util.Optional;
import java.util.concurrent.TimeUnit;
import net.javacrumbs.shedlock.core.LockProvider;
import net.javacrumbs.shedlock.spring.annotation.EnableSchedulerLock;
import net.javacrumbs.shedlock.spring.annotation.SchedulerLock;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.boot.autoconfigure.AutoConfigurations;
import org.springframework.boot.autoconfigure.aop.AopAutoConfiguration;
import org.springframework.boot.autoconfigure.task.TaskSchedulingAutoConfiguration;
import org.springframework.boot.test.context.runner.ApplicationContextRunner;
import org.springframework.scheduling.TaskScheduler;
import org.springframework.scheduling.annotation.EnableScheduling;
import org.springframework.scheduling.annotation.Scheduled;
import org.springframework.scheduling.annotation.SchedulingConfigurer;
import org.springframework.scheduling.concurrent.SimpleAsyncTaskScheduler;
import org.springframework.scheduling.concurrent.ThreadPoolTaskScheduler;

class ScheduleCheckTest {
  private static final String ONE_THREAD = "spring.task.scheduling.pool.size";
  private static final String TIMER = "fixedRate or fixedDelay";

  @EnableScheduling
  static class Enabled {}

  static class Report {
    @Scheduled(cron = "${report.cron:0 0 0 1 1 *}")
    @ScheduledJob(value = "report", holdAtLeast = "5m")
    void send() {}
  }

  static class Cleanup {
    @Scheduled(cron = "0 0 0 1 1 *")
    void run() {}
  }

  @EnableSchedulerLock(defaultLockAtMostFor = "10m")
  static class ShedLockEnabled {}

  static class ShedLockTask {
    @Scheduled(cron = "0 0 0 1 1 *")
    @SchedulerLock(name = "invoices")
    public void send() {}
  }

  static class Timers {
    @Scheduled(fixedRate = 60_000)
    @ScheduledJob(value = "shortHold", holdAtLeast = "20s")
    void shortHold() {}

    @Scheduled(fixedDelay = 1, timeUnit = TimeUnit.MINUTES)
    @ScheduledJob(value = "equalHold", holdAtLeast = "1m")
    void equalHold() {}
  }

  static class FastTimers {
    @Scheduled(fixedDelay = 5000)
    @ScheduledJob(value = "longHold", holdAtLeast = "10m")
    void longHold() {}

    @Scheduled(fixedRate = 60_000)
    @ScheduledJob(value = "periodic", oncePer = "day")
    void periodic() {}
  }

  static class TimersAsText {
    @Scheduled(fixedRateString = "${interval}", timeUnit = TimeUnit.SECONDS)
    @ScheduledJob(value = "rate", holdAtLeast = "1m")
    void rate() {}

    @Scheduled(fixedDelayString = "${interval}", timeUnit = TimeUnit.SECONDS)
    @ScheduledJob(value = "delay", holdAtLeast = "1m")
    void delay() {}
  }

  private volatile boolean fired;

  private final ApplicationContextRunner unscheduled =
      new ApplicationContextRunner()
          .withConfiguration(
              AutoConfigurations.of(
                  AopAutoConfiguration.class,
                  TaskSchedulingAutoConfiguration.class,
                  HoldfastAutoConfiguration.class))
          .withBean(
              HoldfastClient.class,
              () -> new FakeClient(HoldfastClient.builder().onEvent(event -> fired = true)));
  private final ApplicationContextRunner application =
      unscheduled.withUserConfiguration(Enabled.class);

  @Test
  void refusesAJobThatSharesTheDefaultThread() {
    assertRefused(application.withBean(Report.class).withBean(Cleanup.class), ONE_THREAD, "report");
  }

  @Test
  void refusesAShedLockTaskThatSharesTheDefaultThread() {
    var alone =
        application.withUserConfiguration(ShedLockEnabled.class).withBean(ShedLockTask.class);
    var both = alone.withBean(Cleanup.class);
    start(alone);
    start(both.withPropertyValues(ONE_THREAD + "=2"));
    start(both.withBean(LockProvider.class, () -> config -> Optional.empty()));

    assertRefused(both, ONE_THREAD, "ShedLockTask.send");
    assertRefused(
        both.withBean(LockProvider.class, () -> new HoldfastLockProvider(new FakeClient())),
        ONE_THREAD);
  }

  @Test
  void acceptsASchedulerThatTheApplicationHasChosen() {
    start(application.withBean(Report.class));
    start(unscheduled.withBean(Report.class).withBean(Cleanup.class).withBean(Timers.class));

    var both = application.withBean(Report.class).withBean(Cleanup.class);
    start(both.withPropertyValues(ONE_THREAD + "=2"));
    start(both.withPropertyValues(ONE_THREAD + "=1"));
    start(both.withPropertyValues("report.cron=-").withBean("other", Cleanup.class));
    start(both.withBean("taskScheduler", TaskScheduler.class, ThreadPoolTaskScheduler::new));
    // Spring Boot has this scheduler with virtual threads.
    start(both.withBean(TaskScheduler.class, SimpleAsyncTaskScheduler::new));
    try (var own = new SimpleAsyncTaskScheduler()) {
      start(both.withBean(SchedulingConfigurer.class, () -> tasks -> tasks.setScheduler(own)));
    }
  }

  @Test
  void refusesATimerThatIsNotMuchFasterThanTheHoldBeforeItFires() {
    var pooled = application.withPropertyValues(ONE_THREAD + "=4");
    assertRefused(pooled.withBean(Timers.class), TIMER, "equalHold", "cron");
    assertThat(fired).isFalse();
    start(pooled.withBean(FastTimers.class));
  }

  @ParameterizedTest
  @ValueSource(strings = {"60", "PT5M", "5m", "#{2 * 60}"})
  void refusesASlowTimerInEachOfSpringsForms(String interval) {
    assertRefused(withTimers(interval), TIMER);
  }

  @ParameterizedTest
  @ValueSource(strings = {"5", "PT5S", "5000ms"})
  void acceptsAFastTimerInEachOfSpringsForms(String interval) {
    start(withTimers(interval));
  }

  private ApplicationContextRunner withTimers(String interval) {
    return application
        .withPropertyValues("interval=" + interval, ONE_THREAD + "=2")
        .withBean(TimersAsText.class);
  }

  private static void start(ApplicationContextRunner runner) {
    runner.run(context -> assertThat(context).hasNotFailed());
  }

  private static void assertRefused(ApplicationContextRunner runner, String... texts) {
    runner.run(context -> assertThat(context).getFailure().hasMessageContainingAll(texts));
  }
}
