package io.github.holdfastgo.spring;

import static org.assertj.core.api.Assertions.assertThat;

import io.github.holdfastgo.HoldfastClient;
import io.github.holdfastgo.shedlock.HoldfastLockProvider;
import io.github.holdfastgo.testing.FakeClient;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.TimeUnit;
import net.javacrumbs.shedlock.core.LockProvider;
import net.javacrumbs.shedlock.spring.annotation.EnableSchedulerLock;
import net.javacrumbs.shedlock.spring.annotation.SchedulerLock;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.springframework.boot.autoconfigure.AutoConfigurations;
import org.springframework.boot.autoconfigure.aop.AopAutoConfiguration;
import org.springframework.boot.autoconfigure.task.TaskSchedulingAutoConfiguration;
import org.springframework.boot.test.context.runner.ApplicationContextRunner;
import org.springframework.boot.test.system.CapturedOutput;
import org.springframework.boot.test.system.OutputCaptureExtension;
import org.springframework.scheduling.TaskScheduler;
import org.springframework.scheduling.annotation.EnableScheduling;
import org.springframework.scheduling.annotation.Scheduled;
import org.springframework.scheduling.annotation.SchedulingConfigurer;
import org.springframework.scheduling.concurrent.SimpleAsyncTaskScheduler;

@ExtendWith(OutputCaptureExtension.class)
class ScheduleWarningsTest {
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

  private final ApplicationContextRunner unscheduled =
      new ApplicationContextRunner()
          .withConfiguration(
              AutoConfigurations.of(
                  AopAutoConfiguration.class,
                  TaskSchedulingAutoConfiguration.class,
                  HoldfastAutoConfiguration.class))
          .withBean(HoldfastClient.class, FakeClient::new);
  private final ApplicationContextRunner application =
      unscheduled.withUserConfiguration(Enabled.class);

  @Test
  void warnsOfAJobThatSharesTheOnlyThread(CapturedOutput output) {
    start(application.withBean(Report.class).withBean(Cleanup.class));
    assertThat(warnings(output, ONE_THREAD)).singleElement().asString().contains("WARN", "report");
  }

  @Test
  void warnsOfAShedLockTaskThatSharesTheOnlyThread(CapturedOutput output) {
    var alone =
        application.withUserConfiguration(ShedLockEnabled.class).withBean(ShedLockTask.class);
    var both = alone.withBean(Cleanup.class);
    start(alone);
    start(both.withPropertyValues("spring.task.scheduling.pool.size=2"));
    start(both.withBean(LockProvider.class, () -> config -> Optional.empty()));
    assertThat(output).doesNotContain(ONE_THREAD);

    start(both);
    start(both.withBean(LockProvider.class, () -> new HoldfastLockProvider(new FakeClient())));
    assertThat(warnings(output, ONE_THREAD))
        .hasSize(2)
        .allMatch(line -> line.contains("ShedLockTask.send"));
  }

  @Test
  void isSilentUnlessAJobSharesTheOnlyThread(CapturedOutput output) {
    start(application.withBean(Report.class));
    start(unscheduled.withBean(Report.class).withBean(Cleanup.class).withBean(Timers.class));

    var both = application.withBean(Report.class).withBean(Cleanup.class);
    start(both.withPropertyValues("spring.task.scheduling.pool.size=2"));
    start(both.withPropertyValues("report.cron=-").withBean("other", Cleanup.class));
    // Spring Boot has this scheduler with virtual threads.
    start(both.withBean(TaskScheduler.class, SimpleAsyncTaskScheduler::new));
    try (var own = new SimpleAsyncTaskScheduler()) {
      start(both.withBean(SchedulingConfigurer.class, () -> tasks -> tasks.setScheduler(own)));
    }
    assertThat(output).doesNotContain(ONE_THREAD, TIMER);
  }

  @Test
  void warnsOfATimerThatIsNotMuchFasterThanTheHold(CapturedOutput output) {
    start(application.withBean(Timers.class));
    assertThat(warnings(output, TIMER)).hasSize(2);
    assertThat(String.join("", warnings(output, TIMER))).contains("shortHold", "equalHold");
  }

  @ParameterizedTest
  @CsvSource({"60, 2", "PT5M, 2", "5m, 2", "'#{2 * 60}', 2", "5, 0", "PT5S, 0", "5000ms, 0"})
  void readsTheIntervalAsSpringDoes(String interval, int count, CapturedOutput output) {
    start(application.withPropertyValues("interval=" + interval).withBean(TimersAsText.class));
    assertThat(warnings(output, TIMER)).hasSize(count);
  }

  private static void start(ApplicationContextRunner runner) {
    runner.run(context -> assertThat(context).hasNotFailed());
  }

  private static List<String> warnings(CapturedOutput output, String text) {
    return output.getAll().lines().filter(line -> line.contains(text)).toList();
  }
}
