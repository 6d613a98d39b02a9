package io.github.holdfastgo;

import static org.assertj.core.api.Assertions.assertThat;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.fail;

import io.github.holdfastgo.fixture.FullHeap;
import io.github.holdfastgo.testing.FakeClient;
import java.time.Duration;
import java.time.LocalTime;
import java.time.ZoneOffset;
import java.time.temporal.ChronoUnit;
import java.util.List;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.function.Executable;

/** A JVM survives a request that uses up its heap, and so must the client. */
class OutOfMemoryTest {
  private static final LockOptions WAIT = LockOptions.defaults().withWait(Duration.ofSeconds(15));

  @Test
  void clientWorksAgainAfterTheHeapWasFull() throws Exception {
    assertThat(FullHeap.run(Bystander.class)).contains("recovered");
  }

  @Test
  void releaseThatHasNoMemoryLeavesNoLockHeld() throws Exception {
    assertThat(FullHeap.run(EveryKind.class)).contains("recovered");
  }

  @Test
  void releaseDoesNotWaitForMemoryThatItsCallerHas() throws Exception {
    assertThat(FullHeap.run(SlowFailure.class)).contains("recovered");
  }

  /** With a real heap, the helper is often given up first, which would hide a missing release. */
  @Test
  void releaseThatThrowsAnErrorCostsNoOtherLease() throws Exception {
    HoldfastClient locks = new FakeClient();
    Lease bystander = locks.acquire("bystander");
    var leases = new OverflowingLeases();
    bystander.call.session.threadLeases.set(leases);
    // It is midday in this zone, so that the day cannot end during the test.
    var zone = ZoneOffset.ofHours(12 - LocalTime.now(ZoneOffset.UTC).getHour());
    var daily = JobOptions.oncePer(ChronoUnit.DAYS, zone);
    HoldfastLock lock = locks.getLock("reentrant");
    lock.lock();
    List<Executable> releases =
        List.of(
            () -> locks.acquire("lock").release(),
            () -> locks.acquireAll(List.of("a", "b")).close(),
            () -> locks.runJob("succeeded", daily, lease -> {}),
            () -> locks.runJob("failed", daily, lease -> fail()),
            () -> locks.once("finished", String.class, lease -> "paid"),
            () -> locks.once("failed", String.class, lease -> fail()),
            lock::unlock);
    leases.failing = Thread.currentThread();
    releases.forEach(release -> assertThrows(Error.class, release));
    leases.failing = null;

    locks.acquireAll(List.of("lock", "a", "b", "reentrant"), WAIT).close();
    assertThat(locks.runJob("succeeded", daily, lease -> {})).isFalse();
    assertThat(locks.runJob("failed", daily, lease -> {})).isTrue();
    assertThrows(ConflictException.class, () -> locks.once("finished", String.class, lease -> ""));
    assertThat(locks.once("failed", String.class, lease -> "retried")).isEqualTo("retried");
    bystander.release();
  }

  /** Makes one thread's releases fail before they have sent anything. */
  private static final class OverflowingLeases extends ThreadLeases {
    volatile Thread failing;

    @Override
    void remove(Lease lease) {
      if (Thread.currentThread() == failing) {
        throw new StackOverflowError();
      }
      super.remove(lease);
    }
  }

  /** Holds a lock while other work fills the heap. */
  static final class Bystander {
    public static void main(String[] args) throws InterruptedException {
      var locks = new FakeClient();
      Lease held = locks.acquire("a");
      FullHeap.request(FullHeap::fillAndLinger);

      Lease next = locks.acquire("b");
      // A collection sometimes frees enough memory for the first helper's threads to go on.
      boolean wasReplaced = next.call.helper != held.call.helper;
      if (!wasReplaced || held.awaitLoss(Duration.ofSeconds(10))) {
        System.out.println("recovered");
      }
    }
  }

  /** Fills the heap under each kind of lock, and then takes that lock again on the same thread. */
  static final class EveryKind {
    public static void main(String[] args) throws InterruptedException {
      var locks = new FakeClient();

      FullHeap.request(heap -> locks.withLock("lock", lease -> heap.fill()));
      locks.acquire("lock", WAIT).close();

      var set = List.of("a", "b");
      FullHeap.request(heap -> locks.withLock(set, WAIT, leases -> heap.fill()));
      locks.acquireAll(set, WAIT).close();

      var daily = JobOptions.oncePer(ChronoUnit.DAYS);
      FullHeap.request(heap -> locks.runJob("job", daily, lease -> heap.fill()));
      locks.acquire("job", WAIT).close();

      FullHeap.request(heap -> locks.once("key", String.class, lease -> heap.fill()));
      locks.acquire("once/key", WAIT).close();

      HoldfastLock lock = locks.getLock("reentrant");
      FullHeap.request(heap -> {
        lock.lock();
        try {
          heap.fill();
        } finally {
          lock.unlock();
        }
      });
      locks.acquire("reentrant", WAIT).close();

      System.out.println("recovered");
    }
  }

  /** Releases a lock after the client's threads have run out of memory. */
  static final class SlowFailure {
    public static void main(String[] args) throws InterruptedException {
      var locks = new FakeClient();
      locks.acquire("a").close(); // the first release needs more memory than is left below
      FullHeap.request(heap -> {
        try (Lease lease = locks.acquire("a")) {
          heap.fillAndLinger();
          heap.freeALittle();
        }
      });
      locks.acquire("a", WAIT).close();
      System.out.println("recovered");
    }
  }
}
