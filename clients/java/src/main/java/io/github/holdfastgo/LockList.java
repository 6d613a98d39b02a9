package io.github.holdfastgo;

import java.util.List;
import java.util.Optional;

/** The result of {@link HoldfastClient#listLocks(String, int)}. It is immutable. */
public final class LockList {
  private final List<LockInfo> locks;
  private final boolean more;
  private final LockInfo.Pause paused; // null if there is none

  LockList(List<LockInfo> locks, boolean more, LockInfo.Pause paused) {
    this.locks = List.copyOf(locks);
    this.more = more;
    this.paused = paused;
  }

  /** Returns the locks that have holders or waiters, sorted by name. */
  public List<LockInfo> locks() {
    return locks;
  }

  /** Reports whether the limit has left some out. */
  public boolean more() {
    return more;
  }

  /** Returns the store's pause, if any. During one, locks that are in use may be missing. */
  public Optional<LockInfo.Pause> paused() {
    return Optional.ofNullable(paused);
  }

  @Override
  public String toString() {
    return "LockList[locks=%s, more=%s, paused=%s]".formatted(locks, more, paused);
  }
}
