package io.github.holdfastgo.spring;

import io.github.holdfastgo.ConflictException;
import io.github.holdfastgo.LockHeldException;
import java.lang.annotation.Documented;
import java.lang.annotation.ElementType;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.lang.annotation.Target;

/**
 * Runs a bean's method once per key, and returns the stored result to later callers. A call blocks
 * while another is running the same key.
 *
 * <p>The first call returns the method's own object. Later calls return a copy, which has only what
 * the application's JSON mapper or {@link io.github.holdfastgo.ResultCodec} reads back. If that
 * copy would differ, or cannot be decoded, the first call logs an error, once for each method. In
 * the latter case, later calls throw {@link io.github.holdfastgo.HoldfastException} without running
 * the method.
 *
 * <p>The result is recorded after the method's transaction commits, even if the caller began that
 * transaction. A rollback leaves the key free to run again, except with {@link #atMostOnce}. In any
 * other case where the method throws, or if the outcome of the commit is unknown, the run counts as
 * interrupted. The record is not part of the transaction, so a crash just after the commit also
 * leaves the run interrupted. The next run learns of it from {@link CurrentLease#interruptions}.
 *
 * <p>If the store fails after the method has returned, the call blocks and retries as {@link
 * io.github.holdfastgo.IdempotentRun#finish(Object)} does. If it has to give up, it logs an error
 * and still returns the method's result. The run may then count as interrupted.
 *
 * <p>The rules of {@link Locked} for calls through the proxy, open-in-view, return types and
 * durations apply. The method must report a failure by throwing, so a return type such as {@code
 * kotlin.Result} is rejected too. On a method with both annotations, the key is claimed first, and
 * a replay takes no lock.
 */
@Documented
@Retention(RetentionPolicy.RUNTIME)
@Target({ElementType.METHOD, ElementType.ANNOTATION_TYPE})
public @interface Idempotent {
  /**
   * A SpEL expression for the key, such as {@code "'payments/' + #message.id"}; see {@link
   * Locked#value}. An empty string is also refused as a part of a key. All methods share one set of
   * keys, so begin each with its purpose. The application does not start if two methods have the
   * same expression, unless that takes the key from a parameter named {@code key}.
   */
  String value();

  /**
   * A SpEL expression for the input, such as a record, a string or a byte array. Reusing the key
   * with another payload throws {@link ConflictException}. An object is compared by its {@code
   * toString}, but arrays by their elements, and sets and maps in any order. By default, the input
   * is not compared.
   */
  String payload() default "";

  /**
   * How long to wait for another run before throwing {@link LockHeldException}. The default is the
   * property {@code holdfast.wait-time}.
   */
  String waitTime() default "";

  /** How long a crashed run blocks the key. The default is {@code holdfast.ttl}. */
  String ttl() default "";

  /** How long to keep the result. The default is 24 hours. */
  String retention() default "";

  /**
   * Whether to throw {@link ConflictException} instead of repeating an interrupted run.
   *
   * <p>With it, a rollback interrupts the run too, because it does not undo a payment or an email.
   * A validation error inside the method or an optimistic locking failure therefore uses up the
   * key. The key stays free only if the method throws {@link
   * io.github.holdfastgo.NoEffectException}, or if the call fails before the method's body begins,
   * as when a circuit breaker is open or the transaction cannot begin. A value that such advice
   * returns from a fallback is stored as the result.
   *
   * <p>If the store loses the record of that run, the method runs again regardless.
   */
  boolean atMostOnce() default false;
}
