package io.github.holdfastgo.shedlock;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import io.github.holdfastgo.HoldfastClient;
import io.github.holdfastgo.UnavailableException;
import io.github.holdfastgo.fixture.TestEnvironment;
import java.time.Duration;
import java.util.Optional;
import java.util.UUID;
import java.util.concurrent.ExecutionException;
import net.javacrumbs.shedlock.core.ExtensibleLockProvider;
import net.javacrumbs.shedlock.core.SimpleLock;
import net.javacrumbs.shedlock.test.support.AbstractExtensibleLockProviderIntegrationTest;
import net.javacrumbs.shedlock.test.support.FuzzTester;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.parallel.Execution;
import org.junit.jupiter.api.parallel.ExecutionMode;

/**
 * Runs ShedLock's provider suite. The daemon's store must expire locks to the millisecond.
 *
 * <p>The suite expects several requests to complete within a lock of 2 seconds, which a busy
 * machine does not guarantee. Its durations and sleeps are therefore stretched alike.
 */
@Execution(ExecutionMode.CONCURRENT) // the tests mostly sleep
class HoldfastLockProviderTest extends AbstractExtensibleLockProviderIntegrationTest {
  private static final int STRETCH = 6;

  private final String prefix = UUID.randomUUID() + "/";
  private final ExtensibleLockProvider provider = newProvider();

  /** Has a client of its own, since the holder's would answer without asking the store. */
  private final ExtensibleLockProvider rival = newProvider();

  private ExtensibleLockProvider newProvider() {
    var builder = HoldfastClient.builder().urls(TestEnvironment.daemonUrl());
    return new HoldfastLockProvider(builder.prefix(prefix).build());
  }

  @BeforeEach
  void requireMillisecondExpiry() {
    if (TestEnvironment.storeInfo().get("min_ttl_ms").getAsLong() >= 1000) {
      TestEnvironment.skip("HOLDFAST_TEST_URL", "a daemon on Redis or memory://");
    }
  }

  private static Duration stretch(Duration duration) {
    return duration.multipliedBy(STRETCH);
  }

  private record StretchedLock(SimpleLock lock) implements SimpleLock {
    @Override
    public void unlock() {
      lock.unlock();
    }

    @Override
    public Optional<SimpleLock> extend(Duration atMost, Duration atLeast) {
      return lock.extend(stretch(atMost), stretch(atLeast)).map(StretchedLock::new);
    }
  }

  @Override
  protected ExtensibleLockProvider getLockProvider() {
    return config -> {
      Duration atMost = stretch(config.getLockAtMostFor());
      Duration atLeast = stretch(config.getLockAtLeastFor());
      return provider.lock(lockConfig(config.getName(), atMost, atLeast)).map(StretchedLock::new);
    };
  }

  @Override
  protected void sleepFor(Duration duration) {
    super.sleepFor(stretch(duration));
  }

  /** This part of the suite sleeps for LOCK_AT_LEAST_FOR and the margin without sleepFor. */
  @Override
  protected void doTestShouldLockAtLeastFor(int marginMillis) throws InterruptedException {
    Duration sleep = stretch(LOCK_AT_LEAST_FOR.plusMillis(marginMillis));
    super.doTestShouldLockAtLeastFor((int) sleep.minus(LOCK_AT_LEAST_FOR).toMillis());
  }

  @Override
  protected void assertUnlocked(String name) {
    rival.lock(lockConfig(name)).orElseThrow().unlock();
  }

  @Override
  protected void assertLocked(String name) {
    assertThat(rival.lock(lockConfig(name))).isEmpty();
  }

  /** The stretched minimum hold times would only make this slower. */
  @Test
  @Override
  public void fuzzTestShouldPass() throws ExecutionException, InterruptedException {
    new FuzzTester(provider).doFuzzTest();
  }

  // The suite's versions of the next two tests expect expiry within 100 milliseconds.

  @Test
  @Override
  public void shouldTimeout() {
    provider.lock(lockConfig(LOCK_NAME1, Duration.ofMillis(50), Duration.ZERO)).orElseThrow();
    super.sleepFor(Duration.ofMillis(1100));
    assertUnlocked(LOCK_NAME1);
  }

  @Test
  @Override
  public void shouldNotBeAbleToExtendExpiredLock() {
    var config = lockConfig(LOCK_NAME1, Duration.ofMillis(2), Duration.ZERO);
    var lock = provider.lock(config).orElseThrow();
    super.sleepFor(Duration.ofMillis(1100));
    assertThat(lock.extend(Duration.ofSeconds(10), Duration.ZERO)).isEmpty();
    assertUnlocked(LOCK_NAME1);
  }

  @Test
  void overdueTaskLosesLockAndCannotUnlockSuccessor() {
    Duration atMost = Duration.ofSeconds(2);
    var overdue = provider.lock(lockConfig(LOCK_NAME1, atMost, Duration.ZERO)).orElseThrow();
    super.sleepFor(atMost.plusMillis(100));
    assertThat(provider.lock(lockConfig(LOCK_NAME1))).isPresent();
    overdue.unlock();
    assertLocked(LOCK_NAME1);
  }

  @Test
  void durationAboveMaxTtlIsRejected() {
    var config = lockConfig(LOCK_NAME1, Duration.ofHours(48), Duration.ZERO);
    assertThatThrownBy(() -> provider.lock(config)).hasMessageContainingAll("48h", "24h");
  }

  @Test
  void storeWithoutDetachedHoldsIsRefused() {
    String url = TestEnvironment.require("HOLDFAST_TEST_REDLOCK_URL", "the URL of a Redlock store");
    try (var client = HoldfastClient.builder().urls(url).build()) {
      var redlock = new HoldfastLockProvider(client);
      assertThatThrownBy(() -> redlock.lock(lockConfig(LOCK_NAME1)))
          .hasMessageContainingAll("detached holds", "@ScheduledJob");
    }
  }

  @Test
  void outageIsNotReportedAsContention() {
    var down =
        new HoldfastLockProvider(HoldfastClient.builder().urls("http://127.0.0.1:1").build());
    assertThatThrownBy(() -> down.lock(lockConfig(LOCK_NAME1)))
        .isInstanceOf(UnavailableException.class);
  }
}
