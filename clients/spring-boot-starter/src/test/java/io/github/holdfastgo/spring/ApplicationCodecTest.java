package io.github.holdfastgo.spring;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;
import static org.junit.jupiter.api.Assertions.fail;

import com.fasterxml.jackson.annotation.JsonIgnore;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.SerializationFeature;
import com.google.gson.FieldNamingPolicy;
import com.google.gson.Gson;
import com.google.gson.GsonBuilder;
import io.github.holdfastgo.ConflictException;
import io.github.holdfastgo.HoldfastClient;
import io.github.holdfastgo.Lease;
import io.github.holdfastgo.ResultCodec;
import io.github.holdfastgo.testing.FakeClient;
import java.lang.reflect.Type;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.SortedMap;
import java.util.TreeMap;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;
import org.springframework.boot.autoconfigure.AutoConfigurations;
import org.springframework.boot.autoconfigure.aop.AopAutoConfiguration;
import org.springframework.boot.test.context.runner.ApplicationContextRunner;
import org.springframework.boot.test.system.CapturedOutput;
import org.springframework.boot.test.system.OutputCaptureExtension;
import org.springframework.context.annotation.Bean;
import tools.jackson.databind.PropertyNamingStrategies;
import tools.jackson.databind.json.JsonMapper;

/** Covers the choice of a codec. The harness's ResponsesTest compares whole HTTP responses. */
@ExtendWith(OutputCaptureExtension.class)
class ApplicationCodecTest {
  sealed interface Person {}

  record User(String firstName, @JsonIgnore String hash) implements Person {}

  record Team(@JsonIgnore int size, Person leader) {
    public boolean isEmpty() {
      return size == 0;
    }
  }

  private static final User ANN = new User("Ann", "secret");

  static class Users {
    @Idempotent("'untyped'")
    Object untyped() {
      return ANN;
    }

    @Idempotent("'undecodable'")
    Person undecodable() {
      return ANN;
    }

    @Idempotent("'teams/' + #key")
    Team team(String key, Team team) {
      return team;
    }
  }

  static class Constant implements ResultCodec {
    @Override
    public String encode(Object value, Type type) {
      return "0";
    }

    @Override
    public Object decode(String json, Type type) {
      return "constant";
    }
  }

  private final ApplicationContextRunner runner =
      new ApplicationContextRunner()
          .withConfiguration(
              AutoConfigurations.of(AopAutoConfiguration.class, HoldfastAutoConfiguration.class));
  private final ApplicationContextRunner withFake =
      runner.withBean(HoldfastClient.class, FakeClient::new);

  private static ApplicationContextRunner withTwoMappers(ApplicationContextRunner application) {
    return application
        .withBean("one", JsonMapper.class, () -> new JsonMapper())
        .withBean("two", JsonMapper.class, () -> new JsonMapper());
  }

  private static void assertReplays(ApplicationContextRunner application, Object replay) {
    application
        .withBean(Users.class)
        .run(context -> {
          Users users = context.getBean(Users.class);
          assertThat(users.untyped()).isSameAs(ANN);
          assertThat(users.untyped()).isEqualTo(replay);
        });
  }

  @Test
  void applicationsOwnClientUsesEitherJackson() {
    var visible = Map.of("firstName", "Ann");
    assertReplays(withFake.withBean(JsonMapper.class, () -> new JsonMapper()), visible);
    assertReplays(withFake.withBean(ObjectMapper.class, () -> new ObjectMapper()), visible);
  }

  @Test
  void usesThePrimaryMapper() {
    var mapper =
        JsonMapper.builder().propertyNamingStrategy(PropertyNamingStrategies.SNAKE_CASE).build();
    var application =
        withTwoMappers(withFake)
            .withBean("main", JsonMapper.class, () -> mapper, bean -> bean.setPrimary(true));
    assertReplays(application, Map.of("first_name", "Ann"));
  }

  @Test
  void usesGsonIfTheApplicationPrefersIt() {
    Gson gson = new GsonBuilder().setFieldNamingPolicy(FieldNamingPolicy.UPPER_CAMEL_CASE).create();
    var application =
        withTwoMappers(withFake)
            .withBean(Gson.class, () -> gson)
            .withPropertyValues("spring.http.converters.preferred-json-mapper=gson");
    assertReplays(application, Map.of("FirstName", "Ann", "Hash", "secret"));
  }

  @Test
  void explicitCodecWins() {
    assertReplays(withTwoMappers(withFake).withBean(Constant.class), "constant");
    var client = new FakeClient(HoldfastClient.builder().codec(new Constant()));
    assertReplays(withTwoMappers(runner).withBean(FakeClient.class, () -> client), "constant");
  }

  @Test
  void severalMappersFailTheStartupOfAnIdempotentMethod() {
    withTwoMappers(withFake)
        .withBean(Users.class)
        .run(context ->
            assertThat(context).getFailure().hasMessageContainingAll("[one, two]", "ResultCodec"));
  }

  @Test
  void severalMappersAllowLocksButNoRun() {
    withTwoMappers(withFake)
        .run(context -> {
          HoldfastClient locks = context.getBean(HoldfastClient.class);
          assertThatThrownBy(() -> locks.once("a", String.class, lease -> fail()))
              .hasMessageContaining("ResultCodec");
          locks.tryAcquire("once/a").orElseThrow().close();
        });
  }

  static class DependentMapper {
    @Bean
    JsonMapper mapper(Users users, HoldfastClient locks) {
      return new JsonMapper();
    }
  }

  @Test
  void mapperMayDependOnTheClient() {
    assertReplays(
        withFake.withUserConfiguration(DependentMapper.class), Map.of("firstName", "Ann"));
  }

  @Test
  void firstCallLogsThatAReplayWillFail(CapturedOutput output) {
    withFake
        .withBean(Users.class)
        .run(context -> {
          Users users = context.getBean(Users.class);
          assertThat(users.undecodable()).isSameAs(ANN);
          assertThat(output).containsOnlyOnce("Users.undecodable cannot be decoded");
          assertThatThrownBy(users::undecodable).hasMessageContaining("cannot decode");
        });
  }

  @Test
  void aReplayThatDiffersDoesNotHideOneThatWillFail(CapturedOutput output) {
    withFake
        .withBean(JsonMapper.class, () -> new JsonMapper())
        .withBean(Users.class)
        .run(context -> {
          Users users = context.getBean(Users.class);
          for (String round : List.of("1", "2")) {
            users.team("differs/" + round, new Team(3, null));
            users.team("fails/" + round, new Team(3, ANN));
            assertThatThrownBy(() -> users.team("differs/" + round, null))
                .hasFieldOrPropertyWithValue("code", "unencodable");
          }
        });
    assertThat(output)
        .containsOnlyOnce("Users.team changes when it is stored")
        .containsOnlyOnce("Users.team cannot be decoded");
  }

  static class Echo {
    @Idempotent("#key")
    Object echo(String key, Object value) {
      return value;
    }
  }

  static class EndlessDecoder extends Constant {
    @Override
    public Object decode(String json, Type type) {
      return decode(json, type);
    }
  }

  @Test
  void unusualDataFailsOnlyItsOwnCallWithEitherJackson() {
    String halfAnEmoji = "a\ud83d";
    var cycle = new ArrayList<Object>();
    cycle.add(cycle);
    var pretty = new ObjectMapper().enable(SerializationFeature.INDENT_OUTPUT);
    for (var application :
        List.of(
            withFake.withBean(JsonMapper.class, () -> new JsonMapper()),
            withFake.withBean(ObjectMapper.class, () -> pretty))) {
      application
          .withBean(Echo.class)
          .run(context -> {
            Echo service = context.getBean(Echo.class);
            Lease bystander = context.getBean(HoldfastClient.class).acquire("bystander");
            service.echo("text", Map.of("a", halfAnEmoji));
            assertThat(service.echo("text", null)).isEqualTo(Map.of("a", halfAnEmoji));
            assertThatThrownBy(() -> service.echo(halfAnEmoji, 1))
                .hasMessageContaining("unpaired surrogate");
            assertThatThrownBy(() -> service.echo("cycle", cycle))
                .isInstanceOf(ConflictException.class);
            bystander.release();
          });
    }
  }

  @Test
  void stackOverflowInTheDecoderSparesTheFirstCall() {
    withFake
        .withBean(EndlessDecoder.class)
        .withBean(Users.class)
        .run(context -> {
          Users users = context.getBean(Users.class);
          assertThat(users.untyped()).isSameAs(ANN);
          assertThatThrownBy(users::untyped).hasMessageContaining("cannot decode");
        });
  }

  record Tags(Set<String> names, SortedMap<String, Integer> counts) {}

  static class Tagger {
    @Idempotent("'tags'")
    List<Tags> tag() {
      var descending = new TreeMap<>(Map.of("a", 1, "b", 2, "c", 3)).descendingMap();
      return List.of(new Tags(descending.keySet(), descending));
    }
  }

  @Test
  void orderOfASetOrAMapIsNoDifference(CapturedOutput output) {
    withFake
        .withBean(JsonMapper.class, () -> new JsonMapper())
        .withBean(Tagger.class)
        .run(context -> {
          List<Tags> first = context.getBean(Tagger.class).tag();
          List<Tags> replay = context.getBean(Tagger.class).tag();
          assertThat(replay).isEqualTo(first).doesNotHaveToString(first.toString());
        });
    assertThat(output).doesNotContain("Tagger.tag");
  }
}
