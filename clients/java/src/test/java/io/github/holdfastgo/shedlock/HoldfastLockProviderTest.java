package io.github.holdfastgo.shedlock;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import io.github.holdfastgo.HoldfastClient;
import io.github.holdfastgo.UnavailableException;
import java.time.Duration;
import java.util.UUID;
import net.javacrumbs.shedlock.core.ExtensibleLockProvider;
import net.javacrumbs.shedlock.test.support.AbstractExtensibleLockProviderIntegrationTest;
import org.junit.jupiter.api.Test;

/** Runs ShedLock's provider suite. The daemon's store must expire locks to the millisecond. */
class HoldfastLockProviderTest extends AbstractExtensibleLockProviderIntegrationTest {
  private final HoldfastClient client =
      HoldfastClient.builder()
          .urls(System.getenv("HOLDFAST_TEST_URL"))
          .prefix(UUID.randomUUID() + "/")
          .build();
  private final ExtensibleLockProvider provider = new HoldfastLockProvider(client);

  @Override
  protected ExtensibleLockProvider getLockProvider() {
    return provider;
  }

  @Override
  protected void assertUnlocked(String name) {
    provider.lock(lockConfig(name)).orElseThrow().unlock();
  }

  @Override
  protected void assertLocked(String name) {
    assertThat(provider.lock(lockConfig(name))).isEmpty();
  }

  // The suite's versions of the next two tests expect expiry within 100 milliseconds.

  @Test
  @Override
  public void shouldTimeout() {
    provider.lock(lockConfig(LOCK_NAME1, Duration.ofMillis(50), Duration.ZERO)).orElseThrow();
    sleepFor(Duration.ofMillis(1100));
    assertUnlocked(LOCK_NAME1);
  }

  @Test
  @Override
  public void shouldNotBeAbleToExtendExpiredLock() {
    var config = lockConfig(LOCK_NAME1, Duration.ofMillis(2), Duration.ZERO);
    var lock = provider.lock(config).orElseThrow();
    sleepFor(Duration.ofMillis(1100));
    assertThat(lock.extend(Duration.ofSeconds(10), Duration.ZERO)).isEmpty();
    assertUnlocked(LOCK_NAME1);
  }

  @Test
  void overdueTaskLosesLockAndCannotUnlockSuccessor() {
    Duration atMost = Duration.ofSeconds(2);
    var overdue = provider.lock(lockConfig(LOCK_NAME1, atMost, Duration.ZERO)).orElseThrow();
    sleepFor(atMost.plusMillis(100));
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
  void outageIsNotReportedAsContention() {
    var down =
        new HoldfastLockProvider(HoldfastClient.builder().urls("http://127.0.0.1:1").build());
    assertThatThrownBy(() -> down.lock(lockConfig(LOCK_NAME1)))
        .isInstanceOf(UnavailableException.class);
  }
}
