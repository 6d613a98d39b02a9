package io.github.holdfastgo.spring;

import io.github.holdfastgo.Lease;
import java.util.List;

/**
 * Gives an annotated method its lease, for the fencing token or to check for a loss. The method
 * must not release it. These calls do not block.
 */
public final class CurrentLease {
  private CurrentLease() {}

  /**
   * Returns the first of {@link #all}.
   *
   * @throws IllegalStateException if there is none
   */
  public static Lease get() {
    List<Lease> leases = all();
    if (leases.isEmpty()) {
      throw new IllegalStateException(
          "this thread holds no lease of a @Locked, @Idempotent or @ScheduledJob method; call such"
              + " a method from another bean, because a call from the same object bypasses the"
              + " proxy");
    }
    return leases.get(0);
  }

  /**
   * Returns the leases of the innermost annotated method on this thread: those of {@link Locked},
   * sorted by name, and then that of {@link Idempotent}. A {@link ScheduledJob} has one lease.
   * Outside such a method, it is empty.
   */
  public static List<Lease> all() {
    return Call.runningLeases();
  }

  /**
   * Returns how many earlier runs were interrupted, for the key of the innermost {@link Idempotent}
   * method on this thread. Prefer it to {@link Lease#interruptions}, because {@link #get} may
   * return the lease of {@link Locked}.
   *
   * <p>A run that was rolled back does not count. A method whose effect survives a rollback, such
   * as a payment, should therefore run outside any transaction.
   *
   * <p>In a {@link ScheduledJob} with {@code oncePer}, it returns how many runs of the current
   * period have failed or crashed, including those that were rolled back.
   *
   * @throws IllegalStateException if there is no such method
   */
  public static int interruptions() {
    return Call.runningInterruptions();
  }
}
