package io.github.holdfastgo.spring;

import static io.github.holdfastgo.spring.TestApplication.CONTEXT;
import static io.github.holdfastgo.spring.TestApplication.LOCKS;
import static io.github.holdfastgo.spring.TestApplication.isHeld;
import static io.github.holdfastgo.spring.TestApplication.lose;
import static io.github.holdfastgo.spring.TestApplication.onAnotherThread;
import static io.github.holdfastgo.spring.TestApplication.uniqueName;
import static io.github.holdfastgo.spring.TestApplication.waitFor;
import static org.assertj.core.api.Assertions.assertThat;

import io.github.holdfastgo.Lease;
import org.junit.jupiter.api.Test;
import org.springframework.integration.leader.Context;
import org.springframework.integration.leader.DefaultCandidate;
import org.springframework.integration.support.leader.LockRegistryLeaderInitiator;
import org.springframework.integration.support.locks.LockRegistry;

class LockRegistryTest {
  private final LockRegistry<?> registry = CONTEXT.getBean(LockRegistry.class);
  private final String name = uniqueName();
  private volatile Lease leadersLease;

  @Test
  void locksAreReentrantAndExclusive() throws Exception {
    registry.executeLocked(
        name,
        () -> {
          registry.executeLocked(name, () -> assertThat(isHeld(name)).isTrue());
          assertThat(onAnotherThread(registry.obtain(name)::tryLock).join()).isFalse();
        });
    assertThat(isHeld(name)).isFalse();
  }

  @Test
  void leadershipMovesAfterAStopAndEndsAfterALoss() throws Exception {
    var first = candidate("first");
    var second = candidate("second");
    try {
      first.start();
      waitFor(() -> leadersLease != null);
      second.start();
      waitFor(() -> !LOCKS.inspect(name).waiters().isEmpty());
      assertThat(second.getContext().isLeader()).isFalse();

      Lease firstLease = leadersLease;
      first.stop();
      waitFor(() -> leadersLease != firstLease);
      assertThat(second.getContext().isLeader()).isTrue();

      var takeover = onAnotherThread(() -> LOCKS.acquire(name));
      waitFor(() -> !LOCKS.inspect(name).waiters().isEmpty());
      lose(leadersLease);
      try (Lease rival = takeover.join()) {
        waitFor(() -> !second.getContext().isLeader());
      }
      waitFor(() -> second.getContext().isLeader());
    } finally {
      first.destroy();
      second.destroy();
    }
    waitFor(() -> !isHeld(name));
  }

  private LockRegistryLeaderInitiator candidate(String id) {
    var candidate =
        new DefaultCandidate(id, name) {
          @Override
          public void onGranted(Context context) {
            leadersLease = LOCKS.getLock(name).lease();
          }
        };
    var initiator = new LockRegistryLeaderInitiator(registry, candidate);
    initiator.setHeartBeatMillis(100);
    return initiator;
  }
}
