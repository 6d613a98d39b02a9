package io.github.holdfastgo.spring;

import io.github.holdfastgo.LockHeldException;
import io.github.holdfastgo.LockLostException;
import java.lang.annotation.Documented;
import java.lang.annotation.ElementType;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.lang.annotation.Target;

/**
 * Runs a bean's method under a distributed lock. The call blocks until it has the lock, which is
 * reentrant on the same thread and renewed in the background.
 *
 * <p>The lock encloses the method's transaction. A commit after the lock was lost fails with {@link
 * LockLostException} and rolls back. Without a transaction, the call throws that exception after
 * the method has returned.
 *
 * <p>If the caller began the transaction, the lock is held until it ends. If that transaction can
 * write, and uses JPA or an isolation level above READ COMMITTED, the method could miss the
 * previous holder's changes. The call then throws {@link IllegalStateException} before it takes the
 * lock, except for a semaphore, for reentry, and in a transactional test.
 *
 * <p>A web application with JPA does not start unless it sets {@code spring.jpa.open-in-view}. Set
 * it to false, or an entity that the request loaded before the call stays cached.
 *
 * <p>As with {@code Transactional}, the call must come from another bean, and a bean that calls the
 * method itself is rejected at startup. The method must finish its work before it returns, so
 * asynchronous and lazy return types, such as futures, streams and lambdas, and suspending
 * functions are rejected at startup. So are lifecycle callbacks such as {@code PostConstruct},
 * which Spring calls without the proxy.
 *
 * <p>To run a {@code Scheduled} method on one instance, use {@link ScheduledJob}. This annotation
 * makes the instances take turns, so it is rejected there unless it sets {@link #waitTime}.
 *
 * <p>Durations have Spring Boot's format, such as {@code "10s"}, and may contain {@code ${...}}
 * placeholders. Any but {@code "0"} needs a unit.
 */
@Documented
@Retention(RetentionPolicy.RUNTIME)
@Target({ElementType.METHOD, ElementType.ANNOTATION_TYPE})
public @interface Locked {
  /**
   * A SpEL expression for the lock name, such as {@code "'orders/' + #id"}. It may refer to
   * parameters as {@code #name} or {@code #p0}, and to beans as {@code @name}. A collection of
   * names acquires all of them, in sorted order. If a part of a name is null, an empty {@code
   * Optional} or an object without its own {@code toString}, the call throws {@link
   * IllegalArgumentException}.
   */
  String value();

  /**
   * How long to wait before throwing {@link LockHeldException}; {@code "0"} tries once. The default
   * is the property {@code holdfast.wait-time}.
   */
  String waitTime() default "";

  /** How long the lock outlives a crashed process. The default is {@code holdfast.ttl}. */
  String ttl() default "";

  /** Whether to acquire a read lock, which excludes only exclusive holders. */
  boolean shared() default false;

  /** The number of concurrent holders. A value above 1 makes the lock a semaphore. */
  int limit() default 1;

  /**
   * The minimum time from the grant until the lock is free again. The default is none. A call that
   * names several locks cannot have one.
   */
  String holdAtLeast() default "";

  /**
   * The time from the grant after which the lease fails its checks. The default is no limit.
   *
   * <p>The lock becomes free about one TTL later. The thread is not interrupted, so a method that
   * is blocked can overlap with the next holder.
   */
  String holdAtMost() default "";

  /**
   * Whether to allow a call from a transaction whose reads may be older than the lock. Set it only
   * if the method does not depend on what the lock's previous holder wrote, or refreshes that.
   */
  boolean inTransaction() default false;
}
