package io.github.holdfastgo.spring;

import java.lang.reflect.Method;
import java.util.List;
import org.springframework.beans.factory.Aware;
import org.springframework.beans.factory.DisposableBean;
import org.springframework.beans.factory.InitializingBean;
import org.springframework.beans.factory.support.RootBeanDefinition;
import org.springframework.core.annotation.MergedAnnotations;
import org.springframework.core.annotation.MergedAnnotations.SearchStrategy;
import org.springframework.util.ClassUtils;
import org.springframework.util.ObjectUtils;
import org.springframework.util.ReflectionUtils;

/**
 * Refuses an annotation on a method that Spring calls while it creates or destroys the bean. Those
 * calls bypass the proxy, so they would take no lock.
 */
final class LifecycleCheck {
  /** These are names because the application may not have them all. */
  private static final List<String> CALLBACK_ANNOTATIONS =
      List.of(
          "jakarta.annotation.PostConstruct",
          "jakarta.annotation.PreDestroy",
          "jakarta.annotation.Resource",
          "jakarta.inject.Inject",
          "javax.annotation.PostConstruct",
          "javax.annotation.PreDestroy",
          "org.springframework.beans.factory.annotation.Autowired",
          "org.springframework.beans.factory.annotation.Value");

  private LifecycleCheck() {}

  /** Throws IllegalStateException if the annotated method is a callback of the bean. */
  static void requireNoCallback(Method method, Class<?> type, RootBeanDefinition bean) {
    if (hasCallbackAnnotation(method)
        || implementsCallback(method, type)
        || isInitOrDestroyMethod(method, type, bean)) {
      throw GuardedMethod.refusal(
          method,
          type,
          "Spring calls it without the proxy when it creates or destroys the bean; move the"
              + " annotation to a method of another bean, and call that from here",
          null);
    }
  }

  private static boolean hasCallbackAnnotation(Method method) {
    var annotations = MergedAnnotations.from(method, SearchStrategy.TYPE_HIERARCHY);
    return CALLBACK_ANNOTATIONS.stream().anyMatch(annotations::isPresent);
  }

  /** Looks at the interfaces above the type too, because the bean's own may extend a callback. */
  private static boolean implementsCallback(Method method, Class<?> type) {
    if (type == null) {
      return false;
    }
    List<Class<?>> interfaces = List.of(type.getInterfaces());
    if (type == InitializingBean.class
        || type == DisposableBean.class
        || interfaces.contains(Aware.class)) {
      return ClassUtils.hasMethod(type, method.getName(), method.getParameterTypes());
    }
    return implementsCallback(method, type.getSuperclass())
        || interfaces.stream().anyMatch(parent -> implementsCallback(method, parent));
  }

  private static boolean isInitOrDestroyMethod(
      Method method, Class<?> type, RootBeanDefinition bean) {
    if (method.getParameterCount() > 0 && hasOverloadWithoutParameters(method, type)) {
      return false; // Spring calls that one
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

  private static boolean hasOverloadWithoutParameters(Method method, Class<?> type) {
    return ReflectionUtils.findMethod(type, method.getName()) != null;
  }
}
