package io.github.holdfastgo;

import static org.assertj.core.api.Assertions.assertThat;
import static org.junit.jupiter.api.Assertions.assertThrows;

import com.google.gson.JsonObject;
import java.time.Duration;
import java.util.Queue;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.LinkedBlockingQueue;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

/** The daemon counts a loss for each release that finds no lease, unless it is a cleanup. */
@Timeout(value = 60, threadMode = Timeout.ThreadMode.SEPARATE_THREAD)
class LossCountTest {
  private final BlockingQueue<Boolean> cleanups = new LinkedBlockingQueue<>(); // one per release
  private final Queue<Integer> releaseFailures = new ConcurrentLinkedQueue<>();
  private final HoldfastClient client =
      new StubClient(HoldfastClient.builder().logger(new RecordingLogger()), this::respond);

  private JsonObject respond(String path, JsonObject request) {
    var response = new JsonObject();
    if (path.equals("/v1/release")) {
      cleanups.add(request.has("cleanup"));
      if (!releaseFailures.isEmpty()) {
        response.addProperty("status", releaseFailures.remove());
      }
      return response;
    }
    response.addProperty("id", "lease");
    response.addProperty("token", 1);
    response.addProperty("ttl_ms", 30_000);
    response.addProperty("waited_ms", 0);
    return response;
  }

  @Test
  void retryOfReleaseThatMayHaveSucceededIsCleanup() throws Exception {
    releaseFailures.add(429); // has no effect
    releaseFailures.add(503);
    releaseFailures.add(410);
    client.acquire("a").release();
    assertThat(cleanups).containsExactly(false, false, true);
  }

  @Test
  void outcomeAfterTheReleaseIsCleanup() throws Exception {
    client.runJob("b", JobOptions.holdAtLeast(Duration.ofSeconds(1)), Lease::release);
    assertThat(cleanups).containsExactly(false, true);
  }

  @Test
  void expiredLockIsCountedOnceAlthoughUnlockingIsOptional() throws Exception {
    HoldfastLock lock = client.getLock("a");
    lock.lock();
    lock.lease().hold.lose(null); // as at its deadline
    assertThat(lock.isHeldByCurrentThread()).isFalse();
    assertThat(cleanups.take()).isFalse();

    assertThrows(LockLostException.class, lock::unlock);
    assertThat(cleanups).containsExactly(true);
  }
}
