package io.github.holdfastgo;

import static org.assertj.core.api.Assertions.assertThat;

import com.google.gson.JsonObject;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Semaphore;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Function;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

/** Covers many idempotent runs that end at the same time. */
@Timeout(value = 60, threadMode = Timeout.ThreadMode.SEPARATE_THREAD)
class FinisherTest {
  private static final int RUNS = 200;
  private static final long TTL_MILLIS = 3000;

  private volatile boolean hung;

  @Test
  void queueDoesNotUseUpTimeForRetries() throws Exception {
    var store = new Semaphore(1, /* fair= */ true);
    var arrivals = new AtomicInteger();
    var mostWaiting = new AtomicInteger();
    var failures = new AtomicInteger();
    var unlucky = new CompletableFuture<String>();
    List<Throwable> outcomes =
        finishTogether(
            HoldfastClient.builder(),
            key -> {
              // The last run has waited for longer than its TTL when it meets a short outage.
              if (arrivals.incrementAndGet() == RUNS) {
                unlucky.complete(key);
              }
              if (key.equals(unlucky.getNow(null)) && failures.incrementAndGet() <= 3) {
                return outage();
              }
              store.acquireUninterruptibly();
              sleep(25);
              mostWaiting.accumulateAndGet(store.getQueueLength(), Math::max);
              store.release();
              return new JsonObject();
            });
    assertThat(outcomes).containsOnlyNulls();
    assertThat(mostWaiting.get()).isLessThan(64);
  }

  @Test
  void queuedRunsGiveUpWhenDaemonHangs() throws Exception {
    var requests = new AtomicInteger();
    var testEnded = new CountDownLatch(1);
    List<Throwable> outcomes =
        finishTogether(
            HoldfastClient.builder().timeout(Duration.ofMillis(500)),
            key -> {
              hung = true;
              requests.incrementAndGet();
              Threads.uninterruptibly(
                  () -> {
                    testEnded.await();
                    return null;
                  });
              return outage();
            });
    testEnded.countDown();
    assertThat(outcomes).allMatch(NotRecordedException.class::isInstance);
    // A run that was queued a moment after the first requests began still gets an attempt.
    assertThat(requests.get()).isLessThanOrEqualTo(2 * 64);
  }

  /** Returns each run's failure, or null. The function responds to the finish of the given key. */
  private List<Throwable> finishTogether(
      HoldfastClient.Builder builder, Function<String, JsonObject> onFinish) throws Exception {
    try (var client = new StubClient(builder, (path, body) -> respond(path, body, onFinish))) {
      var runs = new ArrayList<IdempotentRun>();
      for (int i = 0; i < RUNS; i++) {
        runs.add(client.begin("run " + i, OnceOptions.defaults()));
      }
      var outcomes = new ArrayList<CompletableFuture<Throwable>>();
      for (IdempotentRun run : runs) {
        var finish = CompletableFuture.runAsync(run::finish, Threads.WORKERS);
        outcomes.add(finish.handle((result, e) -> e == null ? null : e.getCause()));
      }
      return outcomes.stream().map(CompletableFuture::join).toList();
    }
  }

  private JsonObject respond(String path, JsonObject body, Function<String, JsonObject> onFinish) {
    if (path.equals("/v1/once/finish")) {
      return onFinish.apply(body.get("id").getAsString());
    }
    if (hung) {
      return outage();
    }
    var lease = new JsonObject();
    lease.add("id", body.get(body.has("key") ? "key" : "id"));
    lease.addProperty("token", 1);
    lease.addProperty("ttl_ms", TTL_MILLIS);
    lease.addProperty("waited_ms", 0);
    if (!body.has("key")) {
      return lease;
    }
    var run = new JsonObject();
    run.addProperty("state", "run");
    run.add("lease", lease);
    return run;
  }

  private static JsonObject outage() {
    var problem = new JsonObject();
    problem.addProperty("status", 503);
    return problem;
  }

  private static void sleep(long millis) {
    Threads.uninterruptibly(
        () -> {
          Thread.sleep(millis);
          return null;
        });
  }
}
