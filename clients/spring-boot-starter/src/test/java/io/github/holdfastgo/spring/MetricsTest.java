package io.github.holdfastgo.spring;

import static io.github.holdfastgo.spring.TestApplication.DAEMON;
import static io.github.holdfastgo.spring.TestApplication.onAnotherThread;
import static io.github.holdfastgo.spring.TestApplication.uniqueName;
import static org.assertj.core.api.Assertions.assertThat;

import io.github.holdfastgo.HoldfastClient;
import io.github.holdfastgo.Lease;
import io.github.holdfastgo.LockEvent;
import io.github.holdfastgo.LockListener;
import io.github.holdfastgo.testing.FakeClient;
import io.micrometer.core.instrument.MeterRegistry;
import io.micrometer.prometheusmetrics.PrometheusConfig;
import io.micrometer.prometheusmetrics.PrometheusMeterRegistry;
import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import org.junit.jupiter.api.Test;
import org.springframework.boot.autoconfigure.AutoConfigurations;
import org.springframework.boot.test.context.runner.ApplicationContextRunner;
import org.springframework.context.annotation.Bean;

class MetricsTest {
  private final List<LockEvent> events = new CopyOnWriteArrayList<>();
  private final PrometheusMeterRegistry registry =
      new PrometheusMeterRegistry(PrometheusConfig.DEFAULT);
  private final ApplicationContextRunner runner =
      new ApplicationContextRunner()
          .withConfiguration(AutoConfigurations.of(HoldfastAutoConfiguration.class))
          .withPropertyValues("holdfast.urls=" + DAEMON, "holdfast.timeout=1m");

  private static List<String> scrape(PrometheusMeterRegistry registry) {
    return registry.scrape().lines().toList();
  }

  @Test
  void exportsTheSharedNamesForTheApplicationsOwnClient() {
    var fake = new FakeClient(HoldfastClient.builder().onEvent(events::add));
    runner
        .withBean(MeterRegistry.class, () -> registry)
        .withBean(FakeClient.class, () -> fake)
        .run(context -> {
          assertThat(scrape(registry))
              .contains("holdfast_lost_total 0.0", "holdfast_deadlocks_total 0.0");

          fake.once("orders", String.class, lease -> "first");
          fake.once("orders", String.class, lease -> "replay");
          fake.acquire("orders");
          onAnotherThread(() -> fake.tryAcquire("orders")).get();
          assertThat(scrape(registry)).contains("holdfast_held 1.0");
          fake.lose("orders");

          assertThat(scrape(registry))
              .contains(
                  "holdfast_lost_total 1.0",
                  "holdfast_held 0.0",
                  "holdfast_waiting 0.0",
                  "holdfast_wait_duration_seconds_count{error_type=\"\"} 3",
                  "holdfast_wait_duration_seconds_count{error_type=\"held\"} 1",
                  "holdfast_hold_duration_seconds_count{error_type=\"\"} 1",
                  "holdfast_hold_duration_seconds_bucket{error_type=\"lost\",le=\"7200.0\"} 1");
          assertThat(registry.scrape()).doesNotContain("orders");
          assertThat(events).hasSize(10);
        });
  }

  @Test
  void reportsToListenerBeansWithOrWithoutARegistry() {
    var withListener = runner.withBean(LockListener.class, () -> events::add);
    withListener.run(
        context -> context.getBean(HoldfastClient.class).acquire(uniqueName()).close());
    assertThat(events).hasSize(3);

    withListener
        .withBean(MeterRegistry.class, () -> registry)
        .run(context -> {
          context.getBean(HoldfastClient.class).acquire(uniqueName()).close();
          assertThat(registry.get("holdfast.hold.duration").timer().count()).isOne();
        });
    assertThat(events).hasSize(6);
  }

  /** Takes a lock during startup, before it provides the registry. */
  static class EarlyHolder {
    final Lease lease;

    EarlyHolder(HoldfastClient locks) throws InterruptedException {
      lease = locks.acquire(uniqueName());
    }

    @Bean
    PrometheusMeterRegistry registry() {
      return new PrometheusMeterRegistry(PrometheusConfig.DEFAULT);
    }
  }

  @Test
  void countsALockThatIsOlderThanTheRegistry() {
    runner
        .withUserConfiguration(EarlyHolder.class)
        .run(context -> {
          var late = context.getBean(PrometheusMeterRegistry.class);
          assertThat(scrape(late)).contains("holdfast_held 1.0");
          context.getBean(EarlyHolder.class).lease.close();
          assertThat(scrape(late)).contains("holdfast_held 0.0");
        });
  }
}
