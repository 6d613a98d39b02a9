package io.github.holdfastgo.spring;

import static io.github.holdfastgo.spring.TestApplication.onAnotherThread;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import io.github.holdfastgo.ConflictException;
import io.github.holdfastgo.testing.FakeClient;
import java.util.concurrent.atomic.AtomicInteger;
import org.aopalliance.intercept.MethodInterceptor;
import org.aopalliance.intercept.MethodInvocation;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.springframework.aop.Advisor;
import org.springframework.aop.support.NameMatchMethodPointcutAdvisor;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.beans.factory.config.BeanDefinition;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;

/** Covers advice between the starter's and the method's body, such as a circuit breaker. */
class InnerAdviceTest {
  static class Service {
    @Idempotent(value = "'charge'", atMostOnce = true)
    void charge(Runnable body) {
      body.run();
    }

    @Locked("'stock'")
    void reserve(Runnable body) {
      body.run();
    }
  }

  static class CircularService extends Service {
    @Autowired CircularService self;
  }

  private final AnnotationConfigApplicationContext context =
      new AnnotationConfigApplicationContext();
  private final AtomicInteger runs = new AtomicInteger();
  private MethodInterceptor advice;
  private MethodInvocation delayed;
  private Service service;

  /**
   * Like an aspect without an order, the advice ties with the starter's and is registered later.
   */
  @BeforeEach
  void start() {
    MethodInterceptor current = invocation -> advice.invoke(invocation);
    var advisor = new NameMatchMethodPointcutAdvisor(current);
    advisor.setMappedName("*");
    advisor.setClassFilter(Service.class::isAssignableFrom);
    context.registerBean(FakeClient.class, () -> new FakeClient());
    context.register(HoldfastAutoConfiguration.class, Service.class);
    context.addBeanFactoryPostProcessor(beans ->
        context.registerBean(
            Advisor.class,
            () -> advisor,
            bean -> bean.setRole(BeanDefinition.ROLE_INFRASTRUCTURE)));
    context.refresh();
    service = context.getBean(Service.class);
  }

  @AfterEach
  void stop() {
    context.close();
  }

  private Object refuse(MethodInvocation invocation) {
    delayed = invocation;
    throw new IllegalStateException("refused");
  }

  private static Object switchThreads(MethodInvocation invocation) {
    return onAnotherThread(
            () -> {
              try {
                return invocation.proceed();
              } catch (Throwable e) {
                throw new Exception(e);
              }
            })
        .join();
  }

  @Test
  void refusedCallLeavesItsKeyFree() {
    advice = this::refuse;
    assertThatThrownBy(() -> service.charge(runs::incrementAndGet)).hasMessage("refused");
    advice = MethodInvocation::proceed;
    service.charge(runs::incrementAndGet);
    assertThat(runs).hasValue(1);
  }

  @Test
  void refusedCallLeavesItsKeyFreeInACircularReference() {
    context.registerBean(CircularService.class);
    service = context.getBean(CircularService.class);
    refusedCallLeavesItsKeyFree();
  }

  @Test
  void bodyCannotBeginAfterItsKeyOrLockIsFree() {
    advice = this::refuse;
    assertThatThrownBy(() -> service.charge(runs::incrementAndGet)).hasMessage("refused");
    assertThatThrownBy(delayed::proceed).hasMessageContaining("has already ended");
    assertThatThrownBy(() -> service.reserve(runs::incrementAndGet)).hasMessage("refused");
    assertThatThrownBy(delayed::proceed).hasMessageContaining("has already ended");
    assertThat(runs).hasValue(0);
  }

  @Test
  void bodyOnAnotherThreadHasItsLeaseAndUsesUpItsKey() {
    advice = InnerAdviceTest::switchThreads;
    Runnable failing =
        () -> {
          throw new IllegalStateException(CurrentLease.get().name());
        };
    assertThatThrownBy(() -> service.charge(failing)).hasRootCauseMessage("once/charge");
    assertThatThrownBy(() -> service.charge(failing)).isInstanceOf(ConflictException.class);
  }

  /** The fallback may have charged the card through another provider. */
  @Test
  void resultOfAFallbackIsStored() {
    advice = invocation -> null;
    service.charge(runs::incrementAndGet);
    advice = MethodInvocation::proceed;
    service.charge(runs::incrementAndGet);
    assertThat(runs).hasValue(0);
  }
}
