package io.github.holdfastgo;

import java.util.List;

/**
 * The state of a lock when it was inspected.
 *
 * @param name the lock name, without the client's prefix
 * @param holders empty if the lock is free, or if a restart or failover has lost their record
 * @param waiters those in the store's queue, and then those in this client's local queue
 */
public record LockInfo(String name, List<Contender> holders, List<Contender> waiters) {}
