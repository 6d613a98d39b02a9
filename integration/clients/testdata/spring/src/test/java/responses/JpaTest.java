package responses;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import io.github.holdfastgo.HoldfastClient;
import io.github.holdfastgo.spring.Locked;
import io.github.holdfastgo.spring.ScheduledJob;
import io.github.holdfastgo.testing.FakeClient;
import jakarta.persistence.Entity;
import jakarta.persistence.EntityManager;
import jakarta.persistence.Id;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CyclicBarrier;
import java.util.concurrent.TimeUnit;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.boot.builder.SpringApplicationBuilder;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.scheduling.annotation.Scheduled;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.transaction.support.TransactionTemplate;
import org.springframework.web.bind.annotation.ExceptionHandler;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.RestController;

/** Four buyers look at the last item, and then each buys it under a lock. */
class JpaTest {
  private static final int BUYERS = 4;

  @Entity(name = "Product")
  static class Product {
    @Id long id;
    int stock;

    String sell() {
      if (stock == 0) {
        return "sold out";
      }
      stock--;
      return "sold";
    }
  }

  static class Sales {
    @Autowired EntityManager entities;

    @Locked("'stock'")
    @Transactional
    public String buy() {
      return entities.find(Product.class, 1L).sell();
    }
  }

  /** Neither of these methods can meet a request's entities. */
  static class Background {
    @Scheduled(cron = "-")
    @ScheduledJob(value = "report", holdAtLeast = "5m")
    public void report() {}

    @Locked(value = "'renderers'", limit = 3)
    public void render() {}
  }

  @EnableAutoConfiguration
  @RestController
  static class Shop {
    private final CyclicBarrier allHaveLooked = new CyclicBarrier(BUYERS);

    @Autowired EntityManager entities;
    @Autowired TransactionTemplate transactions;
    @Autowired HoldfastClient locks;

    @Autowired(required = false)
    Sales sales;

    @Bean
    static FakeClient fakeClient() {
      return new FakeClient();
    }

    @GetMapping("/annotation")
    public String annotation() throws Exception {
      look();
      return sales.buy();
    }

    @GetMapping("/older-transaction")
    @Transactional
    public String olderTransaction() throws Exception {
      look();
      return sales.buy();
    }

    @GetMapping("/client")
    public String client() throws Exception {
      look();
      return locks.withLock(
          "stock",
          lease -> transactions.execute(status -> entities.find(Product.class, 1L).sell()));
    }

    @ExceptionHandler
    public String refused(IllegalStateException e) {
      return e.getMessage();
    }

    private void look() throws Exception {
      entities.find(Product.class, 1L);
      allHaveLooked.await(1, TimeUnit.MINUTES);
    }
  }

  @Test
  void stockApplicationDoesNotStart() {
    assertThatThrownBy(() -> start(Sales.class).close())
        .hasStackTraceContaining("Sales.buy")
        .hasStackTraceContaining("spring.jpa.open-in-view=false");
  }

  @Test
  void stockApplicationWithoutSuchAMethodStartsAndRefusesTheClientsLock() {
    try (var shop = start(Background.class)) {
      assertThat(buy(shop, "client")).allMatch(text -> text.contains("open-in-view=false"));
    }
  }

  @Test
  void withoutOpenInViewNothingIsOversold() {
    try (var shop = start(Sales.class, "spring.jpa.open-in-view=false")) {
      assertThat(buy(shop, "annotation")).containsOnlyOnce("sold").containsOnly("sold", "sold out");
      assertThat(buy(shop, "client")).containsOnlyOnce("sold").containsOnly("sold", "sold out");
      assertThat(buy(shop, "older-transaction"))
          .allMatch(text -> text.contains("inside a transaction"));
    }
  }

  /** This also shows what the refusals prevent. */
  @Test
  void explicitOpenInViewIsTheApplicationsDecision() {
    try (var shop = start(Sales.class, "spring.jpa.openInView=true")) {
      assertThat(buy(shop, "annotation")).containsOnly("sold");
      assertThat(buy(shop, "client")).containsOnly("sold");
    }
  }

  private static List<String> buy(ConfigurableApplicationContext shop, String path) {
    shop.getBean(JdbcTemplate.class).update("MERGE INTO product (id, stock) VALUES (1, 1)");
    String port = shop.getEnvironment().getProperty("local.server.port");
    var request = HttpRequest.newBuilder(URI.create("http://127.0.0.1:" + port + "/" + path));
    var http = HttpClient.newHttpClient();
    var responses =
        Stream.generate(() -> http.sendAsync(request.build(), HttpResponse.BodyHandlers.ofString()))
            .limit(BUYERS)
            .toList();
    return responses.stream().map(CompletableFuture::join).map(HttpResponse::body).toList();
  }

  private static ConfigurableApplicationContext start(Class<?> service, String... properties) {
    return new SpringApplicationBuilder(Shop.class, service)
        .properties("server.address=127.0.0.1", "server.port=0", "server.shutdown=immediate")
        .properties("spring.main.banner-mode=off", "logging.level.root=warn")
        .properties(properties)
        .run();
  }
}
