package io.github.holdfastgo;

import static org.assertj.core.api.Assertions.assertThat;
import static org.junit.jupiter.api.Assertions.assertThrows;

import com.google.gson.JsonObject;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicLong;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.parallel.Isolated;

/**
 * Covers a finish that keeps failing while renewals succeed. Each attempt moves the clock of every
 * client forward. That time must count toward the delay before the next attempt, or these tests
 * would time out.
 */
@Isolated
@Timeout(value = 60, threadMode = Timeout.ThreadMode.SEPARATE_THREAD)
class FailingFinishTest {
  private final RecordingLogger log = new RecordingLogger();
  private final HoldfastClient client =
      new StubClient(HoldfastClient.builder().logger(log), this::respond);
  private final AtomicInteger requests = new AtomicInteger();
  private AtomicLong clockOffset;
  private IdempotentRun run;
  private long ttlMillis = 30_000;
  private long latencyMillis = 2000;
  private int status = 503;
  private Runnable onFinish = () -> run.lease().hold.renew(0); // its timer runs in real time

  @BeforeEach
  void findClock() throws ReflectiveOperationException {
    var field = Time.class.getDeclaredField("OFFSET");
    field.setAccessible(true);
    clockOffset = (AtomicLong) field.get(null);
  }

  @Test
  void givesUpAfterFiveMinutes() throws Exception {
    status = 429;
    assertThat(secondsToGiveUp()).isBetween(300L, 310L);
    assertThat(log.messages).hasSize(1);
  }

  @Test
  void givesUpAfterALongerTtl() throws Exception {
    ttlMillis = 600_000;
    assertThat(secondsToGiveUp()).isBetween(600L, 610L);
  }

  @Test
  void closeEndsTheRetriesDespiteALongTtl() throws Exception {
    ttlMillis = 3_600_000;
    onFinish = client::close;
    assertThat(secondsToGiveUp()).isLessThan(40);
  }

  @Test
  void backsOff() throws Exception {
    ttlMillis = 2000;
    latencyMillis = 0;
    onFinish = () -> run.lease().hold.abandon();
    secondsToGiveUp();
    assertThat(requests.get()).isLessThanOrEqualTo(7);
  }

  private long secondsToGiveUp() throws InterruptedException {
    try (client) {
      run = client.begin("key", OnceOptions.defaults());
      long start = Time.now();
      var e = assertThrows(NotRecordedException.class, () -> run.finish("paid"));
      assertThat(e.result()).isEqualTo("paid");
      return (Time.now() - start) / 1000;
    }
  }

  private JsonObject respond(String path, JsonObject body) {
    var response = new JsonObject();
    if (path.equals("/v1/once/finish")) {
      requests.incrementAndGet();
      onFinish.run();
      clockOffset.addAndGet(latencyMillis);
      response.addProperty("status", status);
      return response;
    }
    var lease = new JsonObject();
    lease.addProperty("id", "id");
    lease.addProperty("token", 1);
    lease.addProperty("ttl_ms", ttlMillis);
    lease.addProperty("waited_ms", 0);
    if (path.equals("/v1/renew")) {
      return lease;
    }
    response.addProperty("state", "run");
    response.add("lease", lease);
    return response;
  }
}
