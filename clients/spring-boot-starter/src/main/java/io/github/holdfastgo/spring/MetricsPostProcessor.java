package io.github.holdfastgo.spring;

import io.github.holdfastgo.HoldfastClient;
import io.github.holdfastgo.LockEvent;
import io.github.holdfastgo.LockListener;
import io.github.holdfastgo.internal.ClientAccess;
import io.micrometer.core.instrument.MeterRegistry;
import java.util.ArrayList;
import java.util.List;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.beans.factory.SmartInitializingSingleton;
import org.springframework.beans.factory.config.BeanPostProcessor;
import org.springframework.core.Ordered;
import org.springframework.core.PriorityOrdered;

/**
 * Sends the events of every client bean, including the application's own, to {@link LockMeters}.
 *
 * <p>It asks for the registry only when all singletons exist. The beans that configure a registry
 * may depend on a client, so asking along with the client could create a cycle.
 */
final class MetricsPostProcessor
    implements BeanPostProcessor, PriorityOrdered, SmartInitializingSingleton {
  private final ObjectProvider<MeterRegistry> registries;
  private final List<LockEvent> startupEvents = new ArrayList<>(); // guarded by this
  private volatile LockListener meters; // null during startup

  MetricsPostProcessor(ObjectProvider<MeterRegistry> registries) {
    this.registries = registries;
  }

  @Override
  public int getOrder() {
    return Ordered.LOWEST_PRECEDENCE;
  }

  @Override
  public Object postProcessBeforeInitialization(Object bean, String name) {
    if (bean instanceof HoldfastClient client) {
      ClientAccess.get().addListener(client, this::onEvent);
    }
    return bean;
  }

  @Override
  public void afterSingletonsInstantiated() {
    MeterRegistry registry = registries.getIfUnique();
    LockListener listener = registry == null ? event -> {} : new LockMeters(registry);
    synchronized (this) {
      startupEvents.forEach(listener::onEvent);
      startupEvents.clear();
      meters = listener;
    }
  }

  private void onEvent(LockEvent event) {
    if (meters == null) {
      synchronized (this) {
        if (meters == null) {
          startupEvents.add(event);
          return;
        }
      }
    }
    meters.onEvent(event);
  }
}
