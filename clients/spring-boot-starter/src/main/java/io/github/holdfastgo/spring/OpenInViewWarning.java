package io.github.holdfastgo.spring;

import java.util.concurrent.atomic.AtomicBoolean;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.springframework.transaction.support.TransactionSynchronizationManager;

/**
 * Warns once if an annotated method is called with a JPA entity manager that is older than its
 * lock. That entity manager returns its own copy of any entity that it has already loaded, so the
 * method can miss what the previous holder wrote.
 *
 * <p>Clearing the entity manager would discard the caller's unsaved changes and detach its
 * entities, so the remedy is left to the application.
 */
final class OpenInViewWarning {
  private static final Log LOG = LogFactory.getLog(OpenInViewWarning.class.getPackageName());

  /** This is a name because the application may not have JPA. */
  private static final String HOLDER_CLASS = "org.springframework.orm.jpa.EntityManagerHolder";

  private static final String MESSAGE =
      "%s was called while a JPA EntityManager was open outside a transaction. An entity that was"
          + " loaded before the call stays cached even if the method loads it again, so the method"
          + " can read stale data and overwrite a concurrent update despite its lock. Set"
          + " spring.jpa.open-in-view=false. This warning is logged only once.";

  private final AtomicBoolean logged = new AtomicBoolean();

  /** Checks the current thread, which is about to call the method. */
  void check(GuardedMethod method) {
    // A transaction binds an entity manager too, whatever the setting.
    if (logged.get() || TransactionSynchronizationManager.isActualTransactionActive()) {
      return;
    }
    var resources = TransactionSynchronizationManager.getResourceMap().values();
    if (resources.stream().noneMatch(OpenInViewWarning::holdsEntityManager)) {
      return;
    }
    boolean isFirst = logged.compareAndSet(false, true);
    if (isFirst) {
      LOG.warn(MESSAGE.formatted(method.name));
    }
  }

  private static boolean holdsEntityManager(Object resource) {
    // Spring binds a Hibernate session with a subclass.
    for (Class<?> type = resource.getClass(); type != null; type = type.getSuperclass()) {
      if (type.getName().equals(HOLDER_CLASS)) {
        return true;
      }
    }
    return false;
  }
}
