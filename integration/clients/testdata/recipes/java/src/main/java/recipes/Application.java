package recipes;

import io.github.holdfastgo.HoldfastClient;
import io.github.holdfastgo.testing.FakeClient;
import io.prometheus.metrics.model.registry.PrometheusRegistry;
import io.prometheus.metrics.model.snapshots.CounterSnapshot;
import java.time.Duration;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RestController;
import reactor.core.publisher.Mono;

@SpringBootApplication
@RestController
public class Application {
  @Autowired HoldfastClient locks;
  @Autowired Payments payments;

  public static void main(String[] args) {
    SpringApplication.run(Application.class, args);
  }

  @PostMapping("/jackson")
  String pay() {
    return payments.pay().toString();
  }

  /** Returns the count of the recipe for Prometheus, before and after a loss. */
  @PostMapping("/losses")
  String losses() throws InterruptedException {
    var fake = new FakeClient(HoldfastClient.builder().onEvent(new LockMetrics()));
    double before = countLosses();
    fake.acquire("orders/42");
    fake.lose("orders/42");
    return before + ", then " + countLosses();
  }

  private static double countLosses() {
    var metrics =
        PrometheusRegistry.defaultRegistry.scrape(name -> name.startsWith("holdfast_lost"));
    return ((CounterSnapshot) metrics.get(0)).getDataPoints().get(0).getValue();
  }

  /** Gives up on a lock, whether it is still waiting or already working. */
  @PostMapping("/reactor")
  String reactor() {
    return ReactiveLocks.withLock(locks, "abandoned", Mono.<String>never())
        .timeout(Duration.ofMillis(500), Mono.just("timed out"))
        .block();
  }
}
