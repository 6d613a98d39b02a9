package io.github.holdfastgo;

import java.time.Duration;

/**
 * A holder or waiter of a lock.
 *
 * @param owner its ID for {@link HoldfastClient#forceRelease}; empty if the access token may not
 *     see it, or for a thread that waits in this client's local queue
 * @param label its human-readable name
 * @param token its fencing token, or 0 for a waiter or if the store has no fencing
 * @param age the time since it asked for the lock, including any wait
 */
public record Contender(String owner, String label, long token, Duration age) {}
