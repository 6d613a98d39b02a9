package io.github.holdfastgo.shedlock;

import static org.assertj.core.api.Assertions.assertThat;

import io.github.holdfastgo.HoldfastClient;
import io.github.holdfastgo.fixture.TestEnvironment;
import java.util.UUID;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import net.javacrumbs.shedlock.core.LockAssert;
import net.javacrumbs.shedlock.core.LockProvider;
import net.javacrumbs.shedlock.spring.annotation.EnableSchedulerLock;
import net.javacrumbs.shedlock.spring.annotation.SchedulerLock;
import org.junit.jupiter.api.Test;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.scheduling.annotation.EnableScheduling;
import org.springframework.scheduling.annotation.Scheduled;

class SchedulerLockTest {
  private static final String PREFIX = UUID.randomUUID() + "/";
  private static final AtomicInteger RUNS = new AtomicInteger();

  @Configuration
  @EnableScheduling
  @EnableSchedulerLock(defaultLockAtMostFor = "10m")
  static class Application {
    @Bean
    CountDownLatch ticks() {
      return new CountDownLatch(5);
    }

    @Bean
    LockProvider lockProvider(CountDownLatch ticks) {
      var client =
          HoldfastClient.builder().urls(TestEnvironment.daemonUrl()).prefix(PREFIX).build();
      var provider = new HoldfastLockProvider(client);
      return config -> {
        var lock = provider.lock(config);
        ticks.countDown();
        return lock;
      };
    }
  }

  static class Job {
    @Scheduled(fixedDelay = 50)
    @SchedulerLock(name = "report", lockAtLeastFor = "5m")
    public void report() {
      LockAssert.assertLocked();
      RUNS.incrementAndGet();
    }
  }

  @Test
  void twoSpringApplicationsRunJobOnce() throws InterruptedException {
    try (var first = new AnnotationConfigApplicationContext(Application.class, Job.class);
        var second = new AnnotationConfigApplicationContext(Application.class, Job.class)) {
      assertThat(first.getBean(CountDownLatch.class).await(1, TimeUnit.MINUTES)).isTrue();
      assertThat(second.getBean(CountDownLatch.class).await(1, TimeUnit.MINUTES)).isTrue();
    }
    assertThat(RUNS).hasValue(1);
  }
}
