package io.github.holdfastgo;

import static org.assertj.core.api.Assertions.assertThat;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.fail;

import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

/**
 * Covers what the scenarios in integration/clients do not. It needs a daemon at HOLDFAST_TEST_URL.
 */
@Timeout(value = 60, threadMode = Timeout.ThreadMode.SEPARATE_THREAD)
class HoldfastClientTest {
  private static final String STUB = System.getenv("HOLDFAST_TEST_STUB_URL");

  private final HoldfastClient client =
      HoldfastClient.builder().urls(System.getenv("HOLDFAST_TEST_URL")).build();
  private final String name = UUID.randomUUID().toString();

  record Receipt(long number, String note) {}

  @Test
  void interruptedThreadReleasesButDoesNotAcquire() throws Exception {
    Lease lease = client.acquire(name);
    Thread.currentThread().interrupt();
    lease.close();
    lease.close();
    assertThrows(InterruptedException.class, () -> client.acquire(name));
    client.tryAcquire(name, LockOptions.defaults()).orElseThrow().close();
  }

  @Test
  void interruptedThreadStoresResult() throws Exception {
    var receipt = new Receipt(Long.MAX_VALUE, null);
    client.once(
        name,
        Receipt.class,
        OnceOptions.defaults(),
        lease -> {
          Thread.currentThread().interrupt();
          return receipt;
        });
    assertThat(Thread.interrupted()).isTrue();
    Receipt replay = client.once(name, Receipt.class, OnceOptions.defaults(), lease -> fail());
    assertThat(replay).isEqualTo(receipt);
  }

  @Test
  void resultsThatGsonCannotEncodeAreConflicts() {
    var cycle = new ArrayList<Object>();
    cycle.add(cycle);
    var options = OnceOptions.defaults();
    for (Object result : List.of(cycle, new Object() {}, "x".repeat(8 << 20))) {
      var e =
          assertThrows(
              ConflictException.class,
              () -> client.once(name, Object.class, options, lease -> result));
      assertThat(e.code()).isEqualTo("unencodable");
      client.forget(name, options);
    }
  }

  @Test
  void stalledRenewalsAndCallbacksDoNotDelayOthers() throws Exception {
    var stalled = HoldfastClient.builder().urls(STUB + "/stalled").build();
    var losses = new CountDownLatch(8);
    var done = new CompletableFuture<Void>();
    try (Lease healthy =
        client.acquire(name, LockOptions.defaults().withTtl(Duration.ofSeconds(4)))) {
      for (int i = 0; i < 8; i++) {
        stalled
            .acquire(name)
            .onLoss(
                () -> {
                  losses.countDown();
                  done.join();
                });
      }
      assertThat(losses.await(30, TimeUnit.SECONDS)).isTrue();
      healthy.check();
    } finally {
      done.complete(null);
    }
  }

  @Test
  void stalledBodyTimesOut() {
    var stalled =
        HoldfastClient.builder().urls(STUB + "/stalled").timeout(Duration.ofMillis(500)).build();
    assertThrows(UnavailableException.class, stalled::minTtl);
  }

  @Test
  void refusedConnectionDoesNotHideLoss() throws Exception {
    var stub =
        HoldfastClient.builder()
            .urls(STUB + "/misdirected", "http://127.0.0.1:1", STUB + "/gone")
            .build();
    Lease lease = stub.acquire(name);
    assertThat(lease.token()).hasToString("18446744073709551615");
    assertThrows(LockLostException.class, lease::close);
  }

  @Test
  void invalidOptionsAreRejected() {
    var options = LockOptions.defaults();
    assertThrows(IllegalArgumentException.class, () -> options.withTtl(Duration.ZERO));
    assertThrows(IllegalArgumentException.class, () -> options.withWait(Duration.ofNanos(-1)));
    assertThrows(IllegalArgumentException.class, () -> options.withShared().withLimit(2));
    assertThrows(IllegalArgumentException.class, () -> HoldfastClient.builder().urls("host:4653"));
  }
}
