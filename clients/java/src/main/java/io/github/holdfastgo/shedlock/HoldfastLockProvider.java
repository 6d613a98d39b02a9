package io.github.holdfastgo.shedlock;

import io.github.holdfastgo.HoldfastClient;
import io.github.holdfastgo.JobRun;
import io.github.holdfastgo.Lease;
import io.github.holdfastgo.LockLostException;
import io.github.holdfastgo.LockOptions;
import io.github.holdfastgo.UnavailableException;
import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.ConcurrentHashMap;
import net.javacrumbs.shedlock.core.AbstractSimpleLock;
import net.javacrumbs.shedlock.core.ExtensibleLockProvider;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.SimpleLock;
import net.javacrumbs.shedlock.support.LockException;

/**
 * A ShedLock provider. {@code lockAtMostFor} is the TTL of a lease that is not renewed, and {@code
 * lockAtLeastFor} delays its release. The store enforces both, even if this process exits.
 *
 * <p>If no daemon is available or {@code lockAtMostFor} exceeds the maximum TTL, {@link #lock}
 * throws a {@link io.github.holdfastgo.HoldfastException} instead of skipping the task silently. A
 * task with a {@code lockAtLeastFor} waits for a pause in the store's grants to end.
 *
 * <p>Every run is recorded for {@code holdfast jobs} and the console. ShedLock tells a provider
 * neither a task's schedule nor its result; see {@link #expect} and {@link #recordFailure}.
 */
public final class HoldfastLockProvider implements ExtensibleLockProvider {
  private static final System.Logger LOG = System.getLogger(HoldfastLockProvider.class.getName());

  private final HoldfastClient client;
  private final String prefix;
  private final Map<String, Duration> expectations = new ConcurrentHashMap<>();
  private final Map<String, JobRun> running = new ConcurrentHashMap<>();
  private volatile Duration minTtl; // fetched on first use

  /** Creates a provider that uses ShedLock's lock names unchanged. */
  public HoldfastLockProvider(HoldfastClient client) {
    this(client, "");
  }

  /** Creates a provider that adds a prefix, such as the access token's, to every lock name. */
  public HoldfastLockProvider(HoldfastClient client, String prefix) {
    this.client = Objects.requireNonNull(client, "client");
    this.prefix = Objects.requireNonNull(prefix, "prefix");
  }

  /**
   * Sets the longest time between two starts of the named task, after which it counts as overdue.
   * By default, a task is judged by its own history.
   *
   * @return this provider
   * @throws IllegalArgumentException if the interval is negative
   */
  public HoldfastLockProvider expect(String name, Duration interval) {
    if (interval.isNegative()) {
      throw new IllegalArgumentException("interval is " + interval + "; it must not be negative");
    }
    expectations.put(name, interval);
    return this;
  }

  /**
   * Records the named task's current run as failed. Call it from the task, before it throws. It
   * blocks for at most a second, and does nothing unless this provider holds the task's lock.
   */
  public void recordFailure(String name, Throwable cause) {
    JobRun run = running.get(name);
    if (run != null) {
      run.fail(cause);
    }
  }

  @Override
  public Optional<SimpleLock> lock(LockConfiguration config) {
    var options =
        LockOptions.defaults().withManualRenewal().withHoldAtLeast(config.getLockAtLeastFor());
    if (!isBelowMinTtl(config)) {
      options = options.withTtl(config.getLockAtMostFor());
    }
    try {
      return client
          .tryAcquire(prefix + config.getName(), options)
          .map(lease -> newLock(config, lease, startRun(config, lease)));
    } catch (InterruptedException e) {
      Thread.currentThread().interrupt();
      throw new LockException("interrupted while acquiring " + config.getName(), e);
    }
  }

  private JobRun startRun(LockConfiguration config, Lease lease) {
    Duration expect = expectations.getOrDefault(config.getName(), Duration.ZERO);
    JobRun run = lease.recordRun(expect, config.getLockAtMostFor());
    running.put(config.getName(), run);
    return run;
  }

  private boolean isBelowMinTtl(LockConfiguration config) {
    if (minTtl == null) {
      minTtl = client.minTtl();
    }
    return config.getLockAtMostFor().compareTo(minTtl) < 0;
  }

  private SimpleLock newLock(LockConfiguration config, Lease lease, JobRun run) {
    if (isBelowMinTtl(config)) {
      // Unlike a TTL, a release delay has no minimum. The price is that this lock can be neither
      // extended nor unlocked early.
      lease.release(config.getLockAtMostFor());
    }
    return new LeaseLock(config, lease, run);
  }

  private final class LeaseLock extends AbstractSimpleLock {
    private final Lease lease;
    private final JobRun run;
    private final long grantedAt = System.nanoTime();

    LeaseLock(LockConfiguration config, Lease lease, JobRun run) {
      super(config);
      this.lease = lease;
      this.run = run;
    }

    @Override
    protected void doUnlock() {
      running.remove(lockConfiguration.getName(), run);
      // A lease below the minimum TTL has ended by design.
      if (lease.isValid() || isBelowMinTtl(lockConfiguration)) {
        run.end();
      } else {
        run.fail(new LockException("the task outlasted its lock"));
      }
      Duration delay =
          lockConfiguration.getLockAtLeastFor().minusNanos(System.nanoTime() - grantedAt);
      try {
        lease.release(delay.isNegative() ? Duration.ZERO : delay);
      } catch (LockLostException | UnavailableException e) {
        // ShedLock unlocks in a finally block, where throwing would replace the task's outcome.
        LOG.log(Level.WARNING, "cannot unlock " + lockConfiguration, e);
      }
    }

    @Override
    protected Optional<SimpleLock> doExtend(LockConfiguration config) {
      try {
        lease.renew(isBelowMinTtl(config) ? minTtl : config.getLockAtMostFor());
        run.removeMaximum();
        return Optional.of(newLock(config, lease, run));
      } catch (LockLostException e) {
        return Optional.empty();
      }
    }
  }
}
