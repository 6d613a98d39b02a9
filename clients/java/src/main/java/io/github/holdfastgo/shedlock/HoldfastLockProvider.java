package io.github.holdfastgo.shedlock;

import io.github.holdfastgo.HoldfastClient;
import io.github.holdfastgo.Lease;
import io.github.holdfastgo.LockLostException;
import io.github.holdfastgo.LockOptions;
import io.github.holdfastgo.UnavailableException;
import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.Objects;
import java.util.Optional;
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
 */
public final class HoldfastLockProvider implements ExtensibleLockProvider {
  private static final System.Logger LOG = System.getLogger(HoldfastLockProvider.class.getName());

  private final HoldfastClient client;
  private final String prefix;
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
          .map(lease -> newLock(config, lease));
    } catch (InterruptedException e) {
      Thread.currentThread().interrupt();
      throw new LockException("interrupted while acquiring " + config.getName(), e);
    }
  }

  private boolean isBelowMinTtl(LockConfiguration config) {
    if (minTtl == null) {
      minTtl = client.minTtl();
    }
    return config.getLockAtMostFor().compareTo(minTtl) < 0;
  }

  private SimpleLock newLock(LockConfiguration config, Lease lease) {
    if (isBelowMinTtl(config)) {
      // Unlike a TTL, a release delay has no minimum. The price is that this lock can be neither
      // extended nor unlocked early.
      lease.release(config.getLockAtMostFor());
    }
    return new LeaseLock(config, lease);
  }

  private final class LeaseLock extends AbstractSimpleLock {
    private final Lease lease;
    private final long grantedAt = System.nanoTime();

    LeaseLock(LockConfiguration config, Lease lease) {
      super(config);
      this.lease = lease;
    }

    @Override
    protected void doUnlock() {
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
        return Optional.of(newLock(config, lease));
      } catch (LockLostException e) {
        return Optional.empty();
      }
    }
  }
}
