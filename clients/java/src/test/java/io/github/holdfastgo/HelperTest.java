package io.github.holdfastgo;

import static org.assertj.core.api.Assertions.assertThat;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.fail;

import io.github.holdfastgo.testing.FakeClient;
import java.lang.ref.WeakReference;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.ResourceBundle;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ForkJoinPool;
import java.util.concurrent.ForkJoinTask;
import java.util.concurrent.FutureTask;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.locks.LockSupport;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

/** Covers how the JVM's threads share the helper process. */
@Timeout(value = 60, threadMode = Timeout.ThreadMode.SEPARATE_THREAD)
class HelperTest {
  private final FakeClient locks = new FakeClient();

  /** Runs an action instead of logging. */
  private record ActingLogger(Runnable action) implements System.Logger {
    @Override
    public String getName() {
      return "test";
    }

    @Override
    public boolean isLoggable(Level level) {
      return true;
    }

    @Override
    public void log(Level level, ResourceBundle bundle, String message, Throwable cause) {
      action.run();
    }

    @Override
    public void log(Level level, ResourceBundle bundle, String message, Object... arguments) {
      action.run();
    }
  }

  @Test
  void blockedLoggersListenersAndActionsDelayNoRenewal() throws Exception {
    var blocked = new CountDownLatch(2 + 8);
    var testEnded = new CompletableFuture<Void>();
    Runnable block =
        () -> {
          blocked.countDown();
          testEnded.join();
        };
    LockListener listener =
        event -> {
          if (event.type() == LockEvent.Type.LOST) {
            block.run();
          }
        };
    var logging = new FakeClient(HoldfastClient.builder().logger(new ActingLogger(block)));
    var listening =
        new FakeClient(HoldfastClient.builder().logger(new RecordingLogger()).onEvent(listener));
    for (FakeClient client : List.of(logging, listening)) {
      for (int i = 0; i < 4; i++) {
        client.acquire("lost" + i).onLoss(block);
        client.forceRelease("lost" + i, null, "test");
      }
    }

    try (Lease healthy =
        logging.acquire("a", LockOptions.defaults().withTtl(Duration.ofSeconds(3)))) {
      blocked.await();
      long firstDeadline = healthy.call.deadline;
      while (healthy.call.deadline == firstDeadline) {
        assertThat(healthy.awaitLoss(Duration.ofMillis(50))).isFalse();
      }
    } finally {
      testEnded.complete(null);
    }
  }

  @Test
  void loggerThatThrowsChangesNoOutcome() throws Exception {
    var logger = new ActingLogger(() -> fail("the logger fails"));
    var client = new FakeClient(HoldfastClient.builder().logger(logger));
    try (Lease kept = client.acquire("kept")) {
      Lease lost = client.acquire("lost");
      client.lose("lost");
      assertThrows(LockLostException.class, lost::close);
    }
  }

  @Test
  void interruptsLeaveNoLockAndSpareOtherLeases() throws Exception {
    List<Callable<?>> kinds =
        List.of(
            () -> locks.withLock("a", lease -> null),
            () -> locks.withLock(List.of("a", "b"), LockOptions.defaults(), leases -> null),
            () -> {
              try (var run = locks.begin("k", OnceOptions.defaults().withAtMostOnce())) {
                run.noEffect(); // a run that an interrupt had left open would be a conflict
                return null;
              }
            });
    var stop = new AtomicBoolean();
    var interruptedCalls = new CountDownLatch(500);
    var callers = new ArrayList<FutureTask<Void>>();
    var threads = new ArrayList<Thread>();
    for (int i = 0; i < 2 * kinds.size(); i++) {
      Callable<?> kind = kinds.get(i % kinds.size());
      Callable<Void> loop =
          () -> {
            while (!stop.get()) {
              try {
                kind.call();
              } catch (InterruptedException e) {
                interruptedCalls.countDown();
              }
            }
            return null;
          };
      callers.add(new FutureTask<>(loop));
      threads.add(new Thread(callers.get(i)));
    }

    try (Lease bystander = locks.acquire("bystander")) {
      threads.forEach(Thread::start);
      var random = ThreadLocalRandom.current();
      while (interruptedCalls.getCount() > 0) {
        threads.get(random.nextInt(threads.size())).interrupt();
        LockSupport.parkNanos(random.nextInt(500_000));
      }
      stop.set(true);
      for (FutureTask<Void> caller : callers) {
        caller.get();
      }
      // A lock that had been left held would be renewed, and keep this waiting forever.
      locks.acquireAll(List.of("a", "b", "once/k")).release();
    }
  }

  /** Such a task would count as the holder of the waiting task's locks. */
  @Test
  void waitingWorkerOfAForkJoinPoolRunsNoOtherTask() throws Exception {
    Callable<Boolean> ranDuringTheCalls =
        () -> {
          ForkJoinTask<?> other = ForkJoinTask.adapt(() -> {}).fork();
          for (int i = 0; i < 20; i++) {
            locks.acquire("a").release();
            locks.inspect("a");
          }
          return other.isDone();
        };
    var pool = new ForkJoinPool(1);
    var result = new FutureTask<>(ranDuringTheCalls);
    pool.execute(result);
    assertThat(result.get()).isFalse();
    pool.shutdown();
  }

  @Test
  void requestListsTheNewestLeasesAndThoseOfItsName() throws Exception {
    var leases = new ArrayList<Lease>();
    for (int i = 0; i < 5000; i++) {
      leases.add(locks.acquire("row/" + i));
    }
    try (Lease nested = locks.acquire("row/0", LockOptions.defaults().withReentrant())) {
      assertThat(nested.token()).isEqualTo(leases.get(0).token());
      assertThat(nested.call.request.fields().getAsJsonArray("within")).hasSize(1 + 8);
    }
    leases.forEach(Lease::release);
  }

  @Test
  void reentryWithManualRenewalWaitsForNoRenewal() throws Exception {
    var manual = LockOptions.defaults().withManualRenewal().withTtl(Duration.ofSeconds(6));
    try (Lease outer = locks.acquire("a", manual)) {
      Thread.sleep(outer.remaining().minusMillis(2300).toMillis()); // to less than 0.4 of the TTL
      Lease inner = locks.acquire("a", manual.withReentrant());
      outer.renew(Duration.ofSeconds(30));
      inner.close();
    }
  }

  @Test
  void releaseDoesNotOvertakeADetach() throws Exception {
    for (int i = 0; i < 100; i++) {
      Lease lease = locks.acquire("a");
      var release = CompletableFuture.runAsync(lease::release, Threads.WORKERS);
      String handle = null;
      try {
        handle = lease.detach();
      } catch (LockLostException e) {
        // The release came first.
      }
      release.get();
      if (handle != null) {
        locks.adopt(handle).release();
      }
    }
  }

  @Test
  void clientThatIsNeverClosedIsCollected() throws Exception {
    var client = new FakeClient();
    Lease lease = client.acquire("a");
    lease.release();
    var session = new WeakReference<>(lease.call.session);
    client = null;
    lease = null;
    awaitCollection(session);
  }

  @Test
  void leaseDoesNotKeepTheOneThatItOverlapped() throws Exception {
    var first = new WeakReference<>(locks.acquire("a"));
    try (Lease second = locks.acquire("b")) {
      first.get().release();
      awaitCollection(first);
    }
  }

  private static void awaitCollection(WeakReference<?> reference) throws InterruptedException {
    while (!reference.refersTo(null)) {
      System.gc();
      Thread.sleep(50);
    }
  }

  @Test
  void largeResultKeepsItsCharacters() throws Exception {
    String result = "订单\n".repeat(1 << 19);
    locks.once("k", String.class, lease -> result);
    assertThat(locks.once("k", String.class, lease -> fail()).equals(result)).isTrue();
  }

  /** Another language may store what Gson cannot read, and the reader serves every lease. */
  @Test
  void storedResultIsNotDecodedByTheReader() {
    String result = "{\"a\":1,\"result\":" + "[".repeat(5000) + "]".repeat(5000) + "}";
    var done = Protocol.parse("{\"event\":\"done\",\"id\":7,\"result\":" + result + "}");
    assertThat(done.number("id")).isEqualTo(7);
    assertThat(done.text("result")).isEqualTo(result);
  }

  @Test
  void errorsNameThisClientsOptions() {
    var failure = Protocol.Failure.of("invalid", "job \"Expect $1\": invalid Expect");
    assertThat(failure.toException()).hasMessage("job \"Expect $1\": invalid expect");
  }
}
