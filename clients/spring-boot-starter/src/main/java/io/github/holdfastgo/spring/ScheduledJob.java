package io.github.holdfastgo.spring;

import java.lang.annotation.Documented;
import java.lang.annotation.ElementType;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.lang.annotation.Target;

/**
 * Runs a {@code Scheduled} method on one instance of the application, and skips it on the others.
 * Set either {@link #holdAtLeast} or {@link #oncePer}. A call blocks, fails and is recorded like
 * one of {@link io.github.holdfastgo.HoldfastClient#runJob}. A skipped call logs that at the level
 * INFO, and returns normally.
 *
 * <p>The job encloses the method's transaction, and {@link CurrentLease} returns its lease. A run
 * succeeds if the method returns and its transaction, if any, commits. It fails if other advice,
 * such as a circuit breaker, keeps the method from running or hides its exception. If the lock is
 * lost, the transaction rolls back, as with {@link Locked}.
 *
 * <p>A call from another bean starts the job just as the scheduler does, and so may be skipped. It
 * throws {@link IllegalStateException} if it would join a transaction that can write, except in a
 * transactional test. A call from the same object bypasses the annotation.
 *
 * <p>The application fails to start if an option is invalid, if the method returns a value, or if
 * it also has {@link Locked}, {@link Idempotent} or ShedLock's {@code SchedulerLock}. It also fails
 * if the job shares Spring Boot's scheduler with another task and {@code
 * spring.task.scheduling.pool.size} is not set, or if a {@code fixedRate} or {@code fixedDelay}
 * exceeds half of {@link #holdAtLeast}.
 *
 * <p>After a run has failed, this instance's starts throw instead of being skipped until {@link
 * #holdAtLeast} is over. A later start runs the whole job again, even if it is a retry. So Spring
 * Framework's {@code Retryable} needs {@link #oncePer}.
 *
 * <p>Every attribute may contain {@code ${...}} placeholders. Durations have Spring Boot's format,
 * such as {@code "5m"}, and need a unit.
 */
@Documented
@Retention(RetentionPolicy.RUNTIME)
@Target({ElementType.METHOD, ElementType.ANNOTATION_TYPE})
public @interface ScheduledJob {
  /**
   * The job's name, such as {@code "report"}. It is plain text, not a SpEL expression. Jobs of the
   * same name exclude each other, in every language and in {@code holdfast cron}.
   */
  String value();

  /**
   * How long after the start of a run other starts are skipped, even if the run ends sooner or
   * fails. Choose more than twice the skew between the hosts' clocks, and less than half of the
   * time between runs. The limit is 24 hours; for a weekly or monthly job, use {@link #oncePer}.
   */
  String holdAtLeast() default "";

  /**
   * The calendar period in which the job should succeed once: {@code "minute"}, {@code "hour"},
   * {@code "day"}, {@code "week"} (from Monday) or {@code "month"}. Schedule several starts in each
   * period, so that a later one makes up for a failure. A method that stops early must throw,
   * because returning marks the period as done.
   */
  String oncePer() default "";

  /**
   * The time zone of {@link #oncePer}, such as {@code "Europe/London"}. The default is the zone of
   * the method's {@code Scheduled} annotation, or else the JVM's. It is required if the method has
   * schedules in different zones.
   */
  String zone() default "";

  /**
   * How long a job with {@link #oncePer} waits for another instance's run, ready to take over if
   * that fails. The default is a minute, whatever {@code holdfast.wait-time} says.
   */
  String waitTime() default "";

  /**
   * The longest time between two scheduled starts, after which {@code holdfast jobs} shows the job
   * as overdue. The default is one period with {@link #oncePer}, and otherwise the previous run's
   * value, if it had one.
   */
  String expect() default "";

  /** See {@link Locked#holdAtMost}. The default is no limit. */
  String holdAtMost() default "";

  /**
   * How long the lock outlives a crashed process, from 200 ms to 24 hours. The default is {@code
   * holdfast.ttl}.
   */
  String ttl() default "";

  /** The human-readable name of the holder. The default is the client's. */
  String label() default "";

  /**
   * Whether to allow a call from inside a transaction. Set it only if the job writes nothing in
   * that transaction, because the job counts as done before the commit.
   */
  boolean inTransaction() default false;
}
