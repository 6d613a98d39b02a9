package io.github.holdfastgo.spring;

import static org.assertj.core.api.Assertions.assertThat;

import io.github.holdfastgo.HoldfastClient;
import io.github.holdfastgo.testing.FakeClient;
import jakarta.annotation.PostConstruct;
import jakarta.annotation.PreDestroy;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.beans.factory.DisposableBean;
import org.springframework.beans.factory.InitializingBean;
import org.springframework.beans.factory.SmartInitializingSingleton;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.autoconfigure.AutoConfigurations;
import org.springframework.boot.autoconfigure.aop.AopAutoConfiguration;
import org.springframework.boot.test.context.runner.ApplicationContextRunner;
import org.springframework.context.annotation.Bean;

class LifecycleTest {
  private static final AtomicInteger RUNS = new AtomicInteger();

  private final ApplicationContextRunner runner =
      new ApplicationContextRunner()
          .withConfiguration(
              AutoConfigurations.of(AopAutoConfiguration.class, HoldfastAutoConfiguration.class))
          .withBean(HoldfastClient.class, FakeClient::new);

  static class Constructed {
    @PostConstruct
    @Locked("'a'")
    void work() {
      RUNS.incrementAndGet();
    }
  }

  static class Base {
    @PostConstruct
    void work() {}
  }

  static class Overriding extends Base {
    @Override
    @Idempotent("'a'")
    void work() {
      RUNS.incrementAndGet();
    }
  }

  static class Destroyed {
    @PreDestroy
    @Idempotent("'a'")
    void work() {
      RUNS.incrementAndGet();
    }
  }

  static class Injected {
    @Autowired
    @Locked("'a'")
    void work(HoldfastClient client) {
      RUNS.incrementAndGet();
    }
  }

  static class Initializing implements InitializingBean {
    @Override
    @Idempotent("'a'")
    public void afterPropertiesSet() {
      RUNS.incrementAndGet();
    }
  }

  static class Disposable implements DisposableBean {
    @Override
    @Locked("'a'")
    public void destroy() {
      RUNS.incrementAndGet();
    }
  }

  static class Closing implements AutoCloseable {
    @Override
    @Locked("'a'")
    public void close() {
      RUNS.incrementAndGet();
    }
  }

  static class Worker {
    @Locked("'a'")
    public void shutdown() {
      RUNS.incrementAndGet();
    }
  }

  static class InitMethod {
    @Bean(initMethod = "shutdown", destroyMethod = "")
    Worker worker() {
      return new Worker();
    }
  }

  static class DestroyMethod {
    @Bean(destroyMethod = "shutdown")
    Worker worker() {
      return new Worker();
    }
  }

  static class InferredDestroyMethod {
    @Bean
    Object worker() {
      return new Worker();
    }
  }

  @ParameterizedTest
  @ValueSource(
      classes = {
        Constructed.class,
        Overriding.class,
        Destroyed.class,
        Injected.class,
        Initializing.class,
        Disposable.class,
        Closing.class,
        InitMethod.class,
        DestroyMethod.class,
        InferredDestroyMethod.class
      })
  void refusesACallbackBeforeItRuns(Class<?> type) {
    RUNS.set(0);
    runner
        .withUserConfiguration(type)
        .run(context ->
            assertThat(context)
                .getFailure()
                .hasMessageContainingAll("without the proxy", "another bean"));
    assertThat(RUNS).hasValue(0);
  }

  /** Its annotated methods only have the names of callbacks. */
  static class Accounts implements AutoCloseable {
    @Locked("'a'")
    public void afterPropertiesSet() {}

    @Locked("'a'")
    public void destroy() {}

    @Locked("#id")
    public void close(String id) {
      CurrentLease.get().check();
    }

    @Override
    public void close() {}
  }

  static class Remedies implements SmartInitializingSingleton {
    @Autowired Accounts accounts;

    @PostConstruct
    void delegate() {
      accounts.close("7");
    }

    @Override
    @Locked("'a'")
    public void afterSingletonsInstantiated() {
      CurrentLease.get().check();
    }

    @Bean(destroyMethod = "")
    static Worker worker() {
      return new Worker();
    }
  }

  @Test
  void acceptsMethodsThatAreCalledThroughTheProxy() {
    runner
        .withUserConfiguration(Accounts.class, Remedies.class)
        .run(context -> assertThat(context).hasNotFailed());
  }
}
