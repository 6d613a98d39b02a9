package readme;

import static org.junit.jupiter.api.Assertions.*;

import io.github.holdfastgo.*;
import io.github.holdfastgo.testing.*;
import java.time.*;
import java.time.temporal.*;
import java.util.*;
import java.util.concurrent.*;
import java.util.function.*;
import java.util.logging.*;
import org.junit.jupiter.api.*;

/** The application's own code. */
class Services {
  final List<String> calls = new ArrayList<>();
  Runnable onCall = () -> {};

  void cancelOrder(String orderId) {
    call("cancel");
  }

  void publishOutbox() {
    call("outbox");
  }

  void sendReport() {
    call("report");
  }

  List<String> accountsWithoutStatement() {
    return List.of("a", "b");
  }

  void sendStatement(String accountId) {
    call(accountId);
  }

  String shipOrder(String eventId) {
    call("ship");
    return "parcel-" + eventId;
  }

  void updatePreview(String documentId) {
    call("preview");
  }

  private void call(String name) {
    calls.add(name);
    onCall.run();
  }
}

/** Keeps its task, for the test to run. */
class ManualScheduler extends ScheduledThreadPoolExecutor {
  Runnable task;

  ManualScheduler() {
    super(0);
  }

  @Override
  public ScheduledFuture<?> scheduleAtFixedRate(
      Runnable task, long first, long next, TimeUnit unit) {
    this.task = task;
    return null;
  }

  @Override
  public ScheduledFuture<?> scheduleWithFixedDelay(
      Runnable task, long first, long next, TimeUnit unit) {
    return scheduleAtFixedRate(task, first, next, unit);
  }
}

class RecipesTest {
  final FakeClient locks = new FakeClient();
  final Services services = new Services();
  final ManualScheduler scheduler = new ManualScheduler();

  @Test
  void orderIsCanceledOnlyUnderItsLock() throws InterruptedException {
    var orders = new Orders(locks, services);
    try (Lease other = locks.acquire("orders/7")) {
      other.disown();
      assertEquals("the order is busy, so try again later", orders.cancel("7"));
    }
    assertEquals(List.of(), services.calls);
    assertEquals("canceled", orders.cancel("7"));
    assertEquals(List.of("cancel"), services.calls);
  }

  @Test
  void stuckLockIsFreed() throws InterruptedException {
    locks.acquire("stuck").disown();
    new Repairs(locks).free("stuck");
    assertTrue(locks.tryAcquire("stuck").isPresent());
  }

  @Test
  void leaderCampaignsAgainUntilItsLoopThrows() {
    var tokens = new ArrayList<Long>();
    services.onCall =
        () -> {
          tokens.add(locks.leader("outbox").orElseThrow().token());
          if (tokens.size() == 2) {
            throw new ArithmeticException();
          }
          locks.lose("leader/outbox");
        };
    assertThrows(ArithmeticException.class, new Outbox(locks, services)::run);
    assertTrue(tokens.get(1) > tokens.get(0));
  }

  @Test
  void reportIsSentOnce() {
    new Reports(locks, services).schedule(scheduler);
    scheduler.task.run();
    scheduler.task.run();
    assertEquals(List.of("report"), services.calls);
  }

  @Test
  void statementsAreRetriedAfterALossAndAnInterrupt() {
    new Statements(locks, services).schedule(scheduler);
    services.onCall = () -> locks.lose("statements");
    scheduler.task.run();
    services.onCall = Thread.currentThread()::interrupt;
    scheduler.task.run();
    assertTrue(Thread.interrupted());
    assertEquals(List.of("a", "a"), services.calls);

    services.calls.clear();
    services.onCall = () -> {};
    scheduler.task.run();
    scheduler.task.run();
    assertEquals(List.of("a", "b"), services.calls);
  }

  @Test
  void jobsRunWithoutAScheduler() throws InterruptedException {
    new Reports(locks, services).send();
    try (Lease lease = locks.acquire("statements")) {
      new Statements(locks, services).send(lease);
    }
    assertEquals(List.of("report", "a", "b"), services.calls);
  }

  @Test
  void webhookShipsOnce() throws InterruptedException {
    var webhooks = new Webhooks(locks, services);
    try (IdempotentRun other = locks.begin("webhooks/7", OnceOptions.defaults())) {
      other.lease().disown();
      assertEquals(409, webhooks.receive("7").status());
    }
    var shipped = new Webhooks.Reply(200, "parcel-7");
    assertEquals(shipped, webhooks.receive("7"));
    assertEquals(shipped, webhooks.receive("7"));
    assertEquals(List.of("ship"), services.calls);
  }

  @Test
  void previewGoesAheadOnlyInAnOutage() throws InterruptedException {
    String overloaded = System.getenv("HOLDFAST_TEST_STUB_URL") + "/overloaded";
    try (var refused = HoldfastClient.builder().urls(overloaded).build()) {
      assertThrows(UnavailableException.class, () -> new Previews(refused, services).update("7"));
    }
    assertEquals(List.of(), services.calls);

    try (var unreachable = HoldfastClient.builder().urls("http://127.0.0.1:1").build()) {
      new Previews(unreachable, services).update("7");
    }
    assertEquals(List.of("preview"), services.calls);
  }

  @Test
  void previewIsNotRepeatedAfterItsOwnOutage() {
    services.onCall =
        () -> {
          throw new UnavailableException("from the work");
        };
    assertThrows(UnavailableException.class, () -> new Previews(locks, services).update("7"));
    assertEquals(List.of("preview"), services.calls);
  }
}

// TestJava appends the samples of README.md and reference.md in clients/java.
