package io.github.holdfastgo;

import static org.assertj.core.api.Assertions.assertThatThrownBy;

import io.github.holdfastgo.testing.FakeClient;
import java.time.Duration;
import org.junit.jupiter.api.Test;

/** The reasons are those of the other clients, so that one troubleshooting guide serves all. */
class LossReasonTest {
  private final FakeClient locks = new FakeClient();

  @Test
  void renewalFindsTheLockGone() throws Exception {
    Lease lease = locks.acquire("a");
    locks.forceRelease("a", null, "test");
    String message = "lock a was lost: it expired or was forcibly released";
    assertThatThrownBy(() -> lease.renew(Duration.ofMinutes(1))).hasMessage(message);
    assertThatThrownBy(lease::check).hasMessage(message);
    assertThatThrownBy(lease::close).hasMessage(message);
  }

  @Test
  void releaseFindsTheLockGone() throws Exception {
    Lease lease = locks.acquire("a");
    locks.forceRelease("a", null, "test");
    assertThatThrownBy(lease::close).hasMessage("lock a was lost before its release");
  }

  @Test
  void renewalsFailUntilTheDeadline() throws Exception {
    String grant = "{id: 'id', token: '1', ttl_ms: 2000, waited_ms: 0}";
    String refusal = "{status: 403, detail: 'access was revoked'}";
    var refused =
        new HoldfastClient(
            HoldfastClient.builder(), (path, body) -> path.equals("/v1/acquire") ? grant : refusal);
    Lease lease = refused.acquire("a", LockOptions.defaults().withManualRenewal());
    assertThatThrownBy(() -> lease.renew(Duration.ofMinutes(1)))
        .isInstanceOf(HoldfastException.class);
    lease.awaitLoss(Duration.ofMinutes(1));
    assertThatThrownBy(lease::check)
        .hasMessageContainingAll(
            "lock a was lost: it was not renewed in time (", "access was revoked");
  }

  @Test
  void clientIsClosed() throws Exception {
    Lease lease = locks.acquire("a");
    lease.hold.abandon(); // as close does after its grace period
    assertThatThrownBy(lease::check)
        .hasMessage("lock a was lost: the client was closed before its release");
  }

  @Test
  void fakeTakesTheLockAway() throws Exception {
    Lease lease = locks.acquire("a");
    locks.lose("a");
    assertThatThrownBy(lease::check).hasMessage("lock a was lost: the test took it away");
  }
}
