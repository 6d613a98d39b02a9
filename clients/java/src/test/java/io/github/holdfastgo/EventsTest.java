package io.github.holdfastgo;

import static io.github.holdfastgo.LockEvent.Type.ACQUIRED;
import static io.github.holdfastgo.LockEvent.Type.FAILED;
import static io.github.holdfastgo.LockEvent.Type.LOST;
import static io.github.holdfastgo.LockEvent.Type.RELEASED;
import static io.github.holdfastgo.LockEvent.Type.REPLAYED;
import static io.github.holdfastgo.LockEvent.Type.WAITING;
import static java.util.stream.Collectors.groupingBy;
import static java.util.stream.Collectors.joining;
import static java.util.stream.Collectors.mapping;
import static org.assertj.core.api.Assertions.assertThat;
import static org.junit.jupiter.api.Assertions.assertThrows;

import io.github.holdfastgo.LockEvent.Type;
import io.github.holdfastgo.testing.FakeClient;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Random;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicReference;
import java.util.concurrent.locks.LockSupport;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

/** Covers what the scenarios in integration/clients do not. */
@Timeout(value = 60, threadMode = Timeout.ThreadMode.SEPARATE_THREAD)
class EventsTest {
  private final BlockingQueue<LockEvent> events = new LinkedBlockingQueue<>();
  private final HoldfastClient.Builder builder = HoldfastClient.builder().onEvent(events::add);

  private List<Type> types() {
    return events.stream().map(LockEvent::type).toList();
  }

  private long count(Type... wanted) {
    return types().stream().filter(List.of(wanted)::contains).count();
  }

  @Test
  void fakeHasReportedALossWhenLoseReturns() throws Exception {
    var losses = new AtomicInteger();
    LockListener slowListener =
        event -> {
          if (event.type() == Type.LOST) {
            LockSupport.parkNanos(5_000_000);
            losses.incrementAndGet();
          }
        };
    var quiet = HoldfastClient.builder().logger(new RecordingLogger());
    try (var fake = new FakeClient(quiet.onEvent(slowListener))) {
      for (int round = 1; round <= 50; round++) {
        fake.acquire("a");
        fake.lose("a");
        assertThat(losses).hasValue(round);
      }
    }
  }

  @Test
  void listenersRunOnTheCallersThreadDespiteAnError() throws Exception {
    var threads = new ArrayList<Thread>();
    builder.onEvent(event -> {
      throw new NoClassDefFoundError("a metrics library");
    });
    builder.onEvent(event -> threads.add(Thread.currentThread()));
    HoldfastLock lock = new FakeClient(builder).getLock("a");
    lock.lock();
    lock.lock();
    lock.unlock();
    lock.unlock();
    assertThat(types()).containsExactly(WAITING, ACQUIRED, RELEASED);
    assertThat(threads).hasSize(3).containsOnly(Thread.currentThread());
  }

  @Test
  void fakeHasReportedLossWhenLoseReturns() throws Exception {
    var fake = new FakeClient(builder);
    Lease lease = fake.acquire("a");
    fake.lose("a");
    assertThat(types()).containsExactly(WAITING, ACQUIRED, LOST);
    assertThrows(LockLostException.class, lease::close);
    assertThat(events).hasSize(3);
  }

  @Test
  void expiryIsReportedWithoutARelease() throws Exception {
    var lost = new CompletableFuture<Void>();
    builder.onEvent(event -> {
      if (event.type() == LOST) {
        lost.complete(null);
      }
    });
    var options = LockOptions.defaults().withManualRenewal().withTtl(Duration.ofSeconds(1));
    new FakeClient(builder).acquire("a", options);
    lost.get();
    assertThat(types()).containsExactly(WAITING, ACQUIRED, LOST);
  }

  @Test
  void lossDoesNotOvertakeTheGrant() throws Exception {
    var fake = new AtomicReference<FakeClient>();
    var losing = HoldfastClient.builder();
    losing.onEvent(event -> {
      if (event.type() == ACQUIRED) {
        fake.get().lose("a");
      }
    });
    fake.set(new FakeClient(losing.onEvent(events::add)));
    fake.get().acquire("a");
    assertThat(types()).containsExactly(WAITING, ACQUIRED, LOST);
  }

  @Test
  void randomCallsHaveBalancedEvents() throws Exception {
    var ends = new Semaphore(0);
    builder.onEvent(
        event -> ends.release(event.type() == RELEASED || event.type() == LOST ? 1 : 0));
    var fake = new FakeClient(builder.logger(new RecordingLogger()));
    var callers = new ArrayList<CompletableFuture<Void>>();
    var threads = new ArrayList<Thread>();
    for (int i = 0; i < 4; i++) {
      var caller = new CompletableFuture<Void>();
      callers.add(caller);
      threads.add(new Thread(() -> makeRandomCalls(fake, threads, caller)));
    }
    threads.forEach(Thread::start);
    callers.forEach(CompletableFuture::join);

    assertThat(count(WAITING)).isPositive().isEqualTo(count(ACQUIRED, FAILED, REPLAYED));
    ends.acquire((int) count(ACQUIRED)); // a loss may be reported in the background
    // The fake's tokens are unique, except that an adopted lease keeps its token.
    var histories = events.stream().filter(event -> event.token() != 0);
    assertThat(
            histories.collect(
                groupingBy(LockEvent::token, mapping(event -> event.type() + " ", joining()))))
        .allSatisfy(
            (token, history) -> assertThat(history).matches("(ACQUIRED (RELEASED|LOST) ){1,2}"));
  }

  private static void makeRandomCalls(
      FakeClient fake, List<Thread> threads, CompletableFuture<Void> done) {
    var random = new Random();
    for (int i = 0; i < 200; i++) {
      try {
        makeRandomCall(fake, threads, random);
      } catch (LockHeldException | LockLostException | NoEffectException | InterruptedException e) {
        // These are the outcomes that the calls provoke.
      } catch (HoldfastException e) {
        // So is this one, if a job starts within a millisecond of its failed run.
        if (!e.getMessage().contains("the minimum hold time of a failed run")) {
          done.completeExceptionally(e);
        }
      } catch (RuntimeException | Error e) {
        done.completeExceptionally(e);
      }
    }
    done.complete(null);
  }

  private static void makeRandomCall(FakeClient fake, List<Thread> threads, Random random)
      throws InterruptedException {
    String name = "lock " + random.nextInt(3);
    String key = "key " + random.nextInt(50);
    Duration wait = Duration.ofMillis(random.nextInt(3));
    var options = LockOptions.defaults().withWait(wait);
    HoldfastClient.Work<Integer, RuntimeException> work =
        lease -> {
          switch (random.nextInt(8)) {
            case 0 -> fake.lose(lease.name());
            case 1 -> fake.forceRelease(lease.name(), null, "a test");
            case 2 -> threads.get(random.nextInt(threads.size())).interrupt();
            case 3 -> throw new NoEffectException("the work fails");
            default -> {}
          }
          return 1;
        };
    switch (random.nextInt(7)) {
      case 0 -> fake.withLock(name, options, work);
      case 1 -> fake.withLock(List.of(name, "last"), options, all -> work.run(all.leases().get(0)));
      case 2 -> fake.once(key, Integer.class, OnceOptions.defaults().withWait(wait), work);
      case 3 -> fake.runJob("job", JobOptions.holdAtLeast(Duration.ofMillis(1)), work::run);
      case 4 -> fake.lead(name, options, work);
      case 5 -> {
        try (Lease lease = fake.acquire(name, options);
            Lease adopted = fake.adopt(lease.detach())) {
          work.run(adopted);
        }
      }
      default -> {
        HoldfastLock lock = fake.getLock(name);
        if (lock.tryLock(wait.toMillis(), TimeUnit.MILLISECONDS)) {
          try {
            work.run(lock.lease());
          } finally {
            lock.unlock();
          }
        }
      }
    }
  }
}
