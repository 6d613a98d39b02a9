package io.github.holdfastgo;

import java.util.concurrent.locks.ReadWriteLock;

/**
 * A reentrant read-write lock, from {@link HoldfastClient#getReadWriteLock}. Its write lock is the
 * lock that {@link HoldfastClient#getLock} returns for the same name.
 *
 * <p>To downgrade, take the read lock and then unlock the write lock. No writer can get in between.
 * The two share one exclusive lease, so other readers wait until both are unlocked.
 *
 * <p>A thread that holds only the read lock cannot take the write lock: {@code tryLock} returns
 * false, and a wait without a limit throws {@link SelfDeadlockException}. Unlock, take the write
 * lock, and check again what you read.
 */
public final class HoldfastReadWriteLock implements ReadWriteLock {
  private final HoldfastLock readLock;
  private final HoldfastLock writeLock;

  HoldfastReadWriteLock(HoldfastLock readLock, HoldfastLock writeLock) {
    this.readLock = readLock;
    this.writeLock = writeLock;
  }

  @Override
  public HoldfastLock readLock() {
    return readLock;
  }

  @Override
  public HoldfastLock writeLock() {
    return writeLock;
  }
}
