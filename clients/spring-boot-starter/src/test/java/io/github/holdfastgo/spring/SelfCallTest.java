package io.github.holdfastgo.spring;

import static org.assertj.core.api.Assertions.assertThat;

import io.github.holdfastgo.HoldfastClient;
import io.github.holdfastgo.testing.FakeClient;
import java.util.List;
import java.util.function.BiConsumer;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.autoconfigure.AutoConfigurations;
import org.springframework.boot.autoconfigure.aop.AopAutoConfiguration;
import org.springframework.boot.test.context.runner.ApplicationContextRunner;
import org.springframework.context.annotation.Lazy;

class SelfCallTest {
  private final ApplicationContextRunner runner =
      new ApplicationContextRunner()
          .withConfiguration(
              AutoConfigurations.of(AopAutoConfiguration.class, HoldfastAutoConfiguration.class))
          .withBean(HoldfastClient.class, FakeClient::new);

  static class Stock {
    @Locked("'stock/' + #sku")
    void sell(String sku) {}
  }

  static class Direct extends Stock {
    void checkout() {
      sell("a");
    }
  }

  static class Overload extends Stock {
    void sell() {
      sell("a");
    }
  }

  static class Lambda extends Stock {
    void checkout(List<String> skus) {
      skus.forEach(sku -> sell(sku));
    }
  }

  static class Reference {
    @Idempotent("'payments/' + #id")
    void pay(String id) {}

    void payAll(List<String> ids) {
      ids.forEach(this::pay);
    }
  }

  static class UnderAnotherLock extends Stock {
    @Locked("'orders'")
    void checkout() {
      sell("a");
    }
  }

  abstract static class Template {
    void start() {
      work();
    }

    abstract void work();
  }

  static class Job extends Template {
    @Override
    @ScheduledJob(value = "report", holdAtLeast = "1m")
    void work() {}
  }

  @ParameterizedTest
  @ValueSource(
      classes = {
        Direct.class,
        Overload.class,
        Lambda.class,
        Reference.class,
        UnderAnotherLock.class,
        Job.class
      })
  void callOnTheSameObjectFailsTheStartup(Class<?> bean) {
    runner
        .withBean(bean)
        .run(context ->
            assertThat(context)
                .getFailure()
                .rootCause()
                .hasMessageContaining("calls it on the same object"));
  }

  static class ThroughProxy extends Stock {
    @Autowired @Lazy ThroughProxy self;
    @Autowired ObjectProvider<ThroughProxy> provider;

    void checkout() {
      self.sell("a");
    }

    void lookUp() {
      provider.getObject().sell("a");
    }

    BiConsumer<ThroughProxy, String> unbound() {
      return ThroughProxy::sell;
    }
  }

  static class UnderTheSameLock extends Stock {
    @Locked("'stock/' + #sku")
    void sellTwo(String sku) {
      sell(sku);
      List.of(sku).forEach(same -> sellAgain(same));
    }

    private void sellAgain(String sku) {
      sell(sku);
    }
  }

  static class Extending extends Stock {
    @Override
    void sell(String sku) {
      super.sell(sku);
    }
  }

  @ParameterizedTest
  @ValueSource(classes = {ThroughProxy.class, UnderTheSameLock.class, Extending.class})
  void callThatHasItsLockIsAllowed(Class<?> bean) {
    runner.withBean(bean).run(context -> assertThat(context).hasNotFailed());
  }
}
