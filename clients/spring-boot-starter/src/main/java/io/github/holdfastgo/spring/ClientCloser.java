package io.github.holdfastgo.spring;

import io.github.holdfastgo.HoldfastClient;
import java.util.Queue;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ConcurrentLinkedQueue;
import org.springframework.beans.factory.DisposableBean;
import org.springframework.beans.factory.support.AbstractBeanDefinition;
import org.springframework.beans.factory.support.MergedBeanDefinitionPostProcessor;
import org.springframework.beans.factory.support.RootBeanDefinition;
import org.springframework.core.Ordered;
import org.springframework.core.PriorityOrdered;

/**
 * Closes the context's clients after the application's beans have been destroyed.
 *
 * <p>Spring itself would close a client too early: a thread pool may wait for its tasks in its own
 * destroy method, and does not depend on the beans that they call. Beans are destroyed in the
 * reverse order of their creation, and a post-processor with priority is among the first to be
 * created. This class must therefore depend on no other bean, because Spring would destroy it
 * early, just before that bean.
 */
final class ClientCloser
    implements MergedBeanDefinitionPostProcessor, PriorityOrdered, DisposableBean {
  private final Set<String> names = ConcurrentHashMap.newKeySet();
  private final Queue<HoldfastClient> clients = new ConcurrentLinkedQueue<>();

  @Override
  public int getOrder() {
    return Ordered.LOWEST_PRECEDENCE;
  }

  /** Takes the closing of a singleton over from Spring, unless its bean names a destroy method. */
  @Override
  public void postProcessMergedBeanDefinition(RootBeanDefinition bean, Class<?> type, String name) {
    String destroyMethod = bean.getDestroyMethodName();
    boolean inferred =
        destroyMethod == null || destroyMethod.equals(AbstractBeanDefinition.INFER_METHOD);
    if (inferred && bean.isSingleton() && HoldfastClient.class.isAssignableFrom(type)) {
      bean.setDestroyMethodName("");
      names.add(name);
    }
  }

  @Override
  public Object postProcessBeforeInitialization(Object bean, String name) {
    if (bean instanceof HoldfastClient client && names.contains(name)) {
      clients.add(client);
    }
    return bean;
  }

  @Override
  public void destroy() {
    clients.forEach(HoldfastClient::close);
  }
}
