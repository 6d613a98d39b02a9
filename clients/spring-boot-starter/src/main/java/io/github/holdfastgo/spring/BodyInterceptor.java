package io.github.holdfastgo.spring;

import org.aopalliance.intercept.MethodInterceptor;
import org.aopalliance.intercept.MethodInvocation;
import org.springframework.aop.Advisor;
import org.springframework.aop.framework.Advised;
import org.springframework.aop.support.DefaultPointcutAdvisor;
import org.springframework.beans.factory.config.SmartInstantiationAwareBeanPostProcessor;

/**
 * The innermost advice of an annotated method. It tells the {@link Call} when the method's body
 * begins and what it returns, both of which other advice can hide.
 */
final class BodyInterceptor implements MethodInterceptor {
  @Override
  public Object invoke(MethodInvocation invocation) throws Throwable {
    return Call.invokeBody(invocation);
  }

  /**
   * Moves the interceptor to the end of each proxy's chain. The lowest precedence is not enough,
   * because an aspect without an order has that too, and Spring puts it further inside.
   *
   * <p>This post-processor has no order, so it runs after those that create proxies and add advice.
   */
  static final class MoveInnermost implements SmartInstantiationAwareBeanPostProcessor {
    /** In a circular reference, this is the only callback that gets the proxy. */
    @Override
    public Object getEarlyBeanReference(Object bean, String name) {
      return postProcessAfterInitialization(bean, name);
    }

    @Override
    public Object postProcessAfterInitialization(Object bean, String name) {
      if (bean instanceof Advised proxy && !proxy.isFrozen()) {
        for (Advisor advisor : proxy.getAdvisors()) {
          // Other kinds of advisor may create a bean when they are asked for their advice.
          if (advisor instanceof DefaultPointcutAdvisor
              && advisor.getAdvice() instanceof BodyInterceptor) {
            proxy.removeAdvisor(advisor);
            proxy.addAdvisor(advisor);
          }
        }
      }
      return bean;
    }
  }
}
