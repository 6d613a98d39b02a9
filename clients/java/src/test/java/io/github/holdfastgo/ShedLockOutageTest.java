package io.github.holdfastgo;

import static org.assertj.core.api.Assertions.assertThat;

import com.google.gson.JsonObject;
import io.github.holdfastgo.shedlock.HoldfastLockProvider;
import java.time.Duration;
import java.time.Instant;
import net.javacrumbs.shedlock.core.LockConfiguration;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.parallel.Execution;
import org.junit.jupiter.api.parallel.ExecutionMode;

/** ShedLock's provider in an outage that is so old that the daemon no longer retries. */
@Timeout(60)
@Execution(ExecutionMode.CONCURRENT) // the tests mostly sleep
class ShedLockOutageTest {
  private final RecordingLogger log = new RecordingLogger();
  private long outageEnd;
  private boolean daemonIsUp = true; // during the outage

  @Test
  void taskWithoutMinimumRetriesForThreeSeconds() {
    assertOutlasts(Duration.ofSeconds(2), Duration.ZERO);
    assertThat(log.messages).noneMatch(message -> message.contains("unavailable"));
  }

  @Test
  void taskRetriesForHalfOfItsMinimum() {
    assertOutlasts(Duration.ofMillis(3500), Duration.ofMinutes(1));
  }

  // A private daemon cannot start during an outage, so it cannot report the minimum TTL either.
  @Test
  void firstTaskRetriesWithoutDaemon() {
    daemonIsUp = false;
    assertOutlasts(Duration.ofSeconds(2), Duration.ZERO);
  }

  private void assertOutlasts(Duration outage, Duration atLeast) {
    try (var client = new StubClient(HoldfastClient.builder().logger(log), this::respond)) {
      var config = new LockConfiguration(Instant.now(), "report", Duration.ofMinutes(10), atLeast);
      outageEnd = Time.now() + outage.toMillis();
      new HoldfastLockProvider(client).lock(config).orElseThrow().unlock();
    }
  }

  private JsonObject respond(String path, JsonObject request) {
    var response = new JsonObject();
    boolean down = Time.now() < outageEnd;
    if (path.equals("/v1/store") && (daemonIsUp || !down)) {
      response.addProperty("min_ttl_ms", 1);
    } else if (down) {
      response.addProperty("status", 503);
    } else {
      response.addProperty("id", "id");
      response.addProperty("token", "1");
      response.addProperty("ttl_ms", 600_000);
      response.addProperty("waited_ms", 0);
    }
    return response;
  }
}
