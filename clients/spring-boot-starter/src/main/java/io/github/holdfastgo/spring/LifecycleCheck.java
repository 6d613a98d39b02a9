package io.github.holdfastgo.spring;

import java.lang.reflect.Method;
import java.util.List;
import org.springframework.beans.factory.DisposableBean;
import org.springframework.beans.factory.InitializingBean;
import org.springframework.beans.factory.support.RootBeanDefinition;
import org.springframework.core.annotation.MergedAnnotations;
import org.springframework.core.annotation.MergedAnnotations.SearchStrategy;
import org.springframework.util.ObjectUtils;

/**
 * Refuses an annotation on a method that Spring calls without the proxy, as it does while it
 * creates or destroys the bean. Those calls would take no lock.
 */
final class LifecycleCheck {
  /** These are names because the application may not have them all. */
  private static final List<String> CALLBACK_ANNOTATIONS =
      List.of(
          "jakarta.annotation.PostConstruct",
          "jakarta.annotation.PreDestroy",
          "jakarta.inject.Inject",
          "javax.annotation.PostConstruct",
          "javax.annotation.PreDestroy",
          "org.springframework.beans.factory.annotation.Autowired");

  /** The meta-annotation of JmsListener and its counterparts for other brokers. */
  private static final String MESSAGE_MAPPING =
      "org.springframework.messaging.handler.annotation.MessageMapping";

  private LifecycleCheck() {}

  /** Throws IllegalStateException if the annotated method is a callback of the bean. */
  static void requireNoCallback(Method method, Class<?> type, RootBeanDefinition bean) {
    if (hasCallbackAnnotation(method) || isInitOrDestroyMethod(method, type, bean)) {
      throw GuardedMethod.refusal(
          method,
          type,
          "Spring calls it without the proxy when it creates or destroys the bean; move the"
              + " annotation to a method of another bean, and call that from here",
          null);
    }
  }

  /**
   * Throws IllegalStateException if the annotated method is scheduled or a message listener. The
   * post-processors that register those get the bean without its proxy if that was created early,
   * for a circular reference.
   */
  static void requireProxyInCircularReference(Method method, Class<?> type) {
    var annotations = MergedAnnotations.from(method, SearchStrategy.TYPE_HIERARCHY);
    boolean isListener = annotations.get(MESSAGE_MAPPING).isMetaPresent();
    boolean isScheduled = !JobSpec.schedules(method).isEmpty();
    if (isListener || isScheduled) {
      throw GuardedMethod.refusal(
          method,
          type,
          "its bean is part of a circular reference, so Spring would call it without the proxy; add"
              + " @Lazy where the bean is injected, or move the method to another bean",
          null);
    }
  }

  private static boolean hasCallbackAnnotation(Method method) {
    var annotations = MergedAnnotations.from(method, SearchStrategy.TYPE_HIERARCHY);
    return CALLBACK_ANNOTATIONS.stream().anyMatch(annotations::isPresent);
  }

  private static boolean isInitOrDestroyMethod(
      Method method, Class<?> type, RootBeanDefinition bean) {
    if (method.getParameterCount() > 0) {
      return false;
    }
    if (InitializingBean.class.isAssignableFrom(type)
        && method.getName().equals("afterPropertiesSet")) {
      return true;
    }
    if (DisposableBean.class.isAssignableFrom(type) && method.getName().equals("destroy")) {
      return true;
    }
    if (ObjectUtils.containsElement(bean.getInitMethodNames(), method.getName())) {
      return true;
    }
    if (bean.isPrototype()) {
      return false; // Spring never destroys it
    }
    // Let Spring infer a method such as close. That changes the definition, so use a copy.
    RootBeanDefinition copy = bean.cloneBeanDefinition();
    copy.setTargetType(type);
    copy.resolveDestroyMethodIfNecessary();
    return ObjectUtils.containsElement(copy.getDestroyMethodNames(), method.getName());
  }
}
