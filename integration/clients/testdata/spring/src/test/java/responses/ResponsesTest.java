package responses;

import static org.assertj.core.api.Assertions.assertThat;

import ch.qos.logback.classic.Logger;
import ch.qos.logback.classic.spi.ILoggingEvent;
import ch.qos.logback.core.read.ListAppender;
import io.github.holdfastgo.spring.HoldfastAutoConfiguration;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import java.util.UUID;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Nested;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.TestInstance;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import org.slf4j.LoggerFactory;
import org.springframework.boot.SpringBootVersion;
import org.springframework.boot.builder.SpringApplicationBuilder;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.jdbc.core.JdbcTemplate;

/** Sends the same requests to {@link Orders} with and without the starter. */
class ResponsesTest {
  private static final HttpClient HTTP = HttpClient.newHttpClient();

  /** A response, and the number of rows that its key has written so far. */
  record Answer(int status, Map<String, List<String>> headers, String body, int effects) {}

  // Each configures only the mapper that writes the responses, so a replay through another differs.

  @Nested
  class DefaultJackson extends Comparison {
    DefaultJackson() {
      super(
          "spring.jackson.property-naming-strategy=SNAKE_CASE",
          "spring.jackson.deserialization.fail-on-unknown-properties=true");
    }
  }

  @Nested
  class Jackson2 extends Comparison {
    Jackson2() {
      super(
          "spring.jackson2.property-naming-strategy=KEBAB_CASE",
          "spring.jackson2.deserialization.fail-on-unknown-properties=true",
          "spring.http.converters.preferred-json-mapper=" + nameOfJackson2());
    }
  }

  private static String nameOfJackson2() {
    return SpringBootVersion.getVersion().startsWith("3.") ? "jackson" : "jackson2";
  }

  @TestInstance(TestInstance.Lifecycle.PER_CLASS)
  abstract static class Comparison {
    private final ConfigurableApplicationContext plain;
    private final ConfigurableApplicationContext guarded;
    private String key;
    private ListAppender<ILoggingEvent> log; // what the starter has logged during the test

    Comparison(String... properties) {
      plain =
          start(
              properties,
              "spring.autoconfigure.exclude=" + HoldfastAutoConfiguration.class.getName());
      guarded = start(properties, "holdfast.urls=${HOLDFAST_TEST_URL}", "holdfast.timeout=1m");
    }

    @AfterAll
    void stop() {
      plain.close();
      guarded.close();
    }

    @BeforeEach
    void chooseKey() {
      key = UUID.randomUUID().toString();
    }

    @BeforeEach
    void captureLog() {
      log = new ListAppender<>();
      log.start();
      var logger =
          (Logger) LoggerFactory.getLogger(HoldfastAutoConfiguration.class.getPackageName());
      logger.detachAndStopAllAppenders();
      logger.addAppender(log);
    }

    @ParameterizedTest
    @ValueSource(
        strings = {
          "ignoredField",
          "renamedField",
          "values",
          "polymorphic",
          "view",
          "viewOfObject",
          "offset",
          "untypedDecimal",
          "ignoredPrimitive",
          "computedProperty",
          "finalList",
          "generatedId",
          "optional",
          "text",
          "bytes",
          "number",
          "nothing"
        })
    void firstAnswerAndReplayAreTheApplicationsOwn(String path) throws Exception {
      Answer own = compareFirstAnswers(path);
      assertThat(own.status()).isBetween(200, 201);
      assertThat(post(guarded, path)).isEqualTo(own);
      assertThat(log.list).isEmpty();
    }

    @ParameterizedTest
    @ValueSource(
        strings = {"booleanWithPrefix", "readOnlyProperty", "computedFromIgnored", "subclass"})
    void resultThatWouldDifferFailsOnlyTheReplay(String path) throws Exception {
      assertThat(compareFirstAnswers(path).status()).isEqualTo(200);
      assertOneError("Orders." + path + " changes when it is stored");
      Answer replay = post(guarded, path);
      assertThat(replay.status()).isEqualTo(500);
      assertThat(replay.effects()).isOne();

      chooseKey();
      post(guarded, path);
      assertThat(log.list).hasSize(1);
    }

    private void assertOneError(String text) {
      assertThat(log.list).singleElement().asString().contains("ERROR", text);
    }

    @ParameterizedTest
    @ValueSource(strings = {"sealedInterface", "noConstructor"})
    void undecodableResultFailsOnlyTheReplay(String path) throws Exception {
      assertThat(compareFirstAnswers(path).status()).isEqualTo(200);
      assertOneError("Orders." + path + " cannot be decoded");
      Answer replay = post(guarded, path);
      assertThat(replay.status()).isEqualTo(500);
      assertThat(replay.effects()).isOne();
    }

    @Test
    void firstAnswerHasWhatTheMethodSetOnTheResponse() throws Exception {
      assertThat(compareFirstAnswers("servletResponse").headers()).containsKey("location");
    }

    @Test
    void exceptionKeepsItsStatus() throws Exception {
      assertThat(compareFirstAnswers("declined").status()).isEqualTo(402);
    }

    /** The text of an empty Optional depends on the version of Spring. */
    @Test
    void absentKeyIsRefusedBeforeAnyWork() throws Exception {
      Answer answer = post(guarded, "optionalKey");
      assertThat(answer.body()).contains("#key is an empty Optional");
      assertThat(answer.effects()).isZero();
    }

    private Answer compareFirstAnswers(String path) throws Exception {
      Answer own = post(plain, path);
      assertThat(post(guarded, path)).isEqualTo(own);
      return own;
    }

    private Answer post(ConfigurableApplicationContext application, String path) throws Exception {
      String port = application.getEnvironment().getProperty("local.server.port");
      URI uri = URI.create("http://127.0.0.1:%s/%s?key=%s".formatted(port, path, key));
      var request = HttpRequest.newBuilder(uri).POST(HttpRequest.BodyPublishers.noBody()).build();
      var response = HTTP.send(request, HttpResponse.BodyHandlers.ofString());

      var headers = new TreeMap<>(response.headers().map());
      headers.remove("date");
      String count = "SELECT count(*) FROM effects WHERE name = ?";
      int effects = application.getBean(JdbcTemplate.class).queryForObject(count, int.class, key);
      return new Answer(response.statusCode(), headers, response.body(), effects);
    }
  }

  private static ConfigurableApplicationContext start(String[] shared, String... own) {
    var application =
        new SpringApplicationBuilder(Orders.class)
            .properties("server.address=127.0.0.1", "server.port=0", "server.shutdown=immediate")
            .properties("spring.main.banner-mode=off", "logging.level.root=warn")
            .properties("spring.mvc.problemdetails.enabled=true") // errors then have no timestamp
            .properties(shared)
            .properties(own)
            .run();
    application.getBean(JdbcTemplate.class).execute("CREATE TABLE effects (name VARCHAR)");
    return application;
  }
}
