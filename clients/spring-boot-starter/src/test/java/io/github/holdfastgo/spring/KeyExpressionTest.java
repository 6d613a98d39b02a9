package io.github.holdfastgo.spring;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import io.github.holdfastgo.HoldfastClient;
import io.github.holdfastgo.testing.FakeClient;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.OptionalLong;
import java.util.function.Consumer;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.boot.autoconfigure.AutoConfigurations;
import org.springframework.boot.autoconfigure.aop.AopAutoConfiguration;
import org.springframework.boot.test.context.runner.ApplicationContextRunner;

class KeyExpressionTest {
  public record Order(String status, Long id) {}

  /** The argument of every expression, which the tests write as "#p0". */
  public static class Input {
    public final String missing = null;
    public final String blank = "";
    public final String word = "null";
    public final Optional<String> empty = Optional.empty();
    public final Optional<String> present = Optional.of("7");
    public final OptionalLong emptyLong = OptionalLong.empty();
    public final List<String> list = Arrays.asList("annulled", null);
    public final String[] array = {"7", null};
    public final Map<String, String> map = Map.of();
    public final Order order = new Order("annulled", null);
    public final Object opaque = new Object();
    private int calls;

    public String careless(String id) {
      return "o/" + id;
    }

    public String careful(String name, String id) {
      return id == null ? name : name + "/" + id;
    }

    public int count() {
      calls++;
      return calls;
    }
  }

  static class Service {
    @Idempotent("${expression}")
    String key(Input input) {
      return CurrentLease.get().name();
    }

    @Locked("${expression}")
    String name(Input input) {
      return CurrentLease.get().name();
    }

    @Idempotent(value = "'payload'", payload = "${expression}")
    void payload(Input input) {}
  }

  @ParameterizedTest
  @ValueSource(
      strings = {
        "#p0.empty",
        "'o/' + #p0.empty",
        "'o/' + #p0.emptyLong",
        "'o/' + #p0.empty.toString()",
        "'o/' + #p0.empty.orElse(null)",
        "'o/' + #p0.missing?.trim()",
        "'o/' + #p0.map['id']",
        "'o/' + #p0.list",
        "'o/' + #p0.array",
        "'o/%s'.formatted(#p0.missing)",
        "'o/%S'.formatted(#p0.empty)",
        "'%s/%s'.formatted(#p0.word, #p0.missing)",
        "'o/%s'.formatted(#p0.opaque)",
        "T(String).join('/', {'o', #p0.missing})",
        "T(java.util.Objects).toString(#p0.missing)",
        "T(java.util.Objects).hash('o', #p0.missing)",
        "{'o', #p0.missing}.toString()",
        "('o/' + #p0.missing).toUpperCase()",
        "T(java.util.UUID).nameUUIDFromBytes(('o/' + #p0.missing).bytes)",
        "#p0.list.!['o/%s'.formatted(#this)]",
        "#p0.careless(#p0.missing)"
      })
  void refusesAPartWithoutAValue(String expression) {
    withService(
        expression,
        service -> {
          assertRefused(() -> service.key(new Input()));
          assertRefused(() -> service.name(new Input()));
        });
  }

  @ParameterizedTest
  @CsvSource(
      delimiter = '|',
      quoteCharacter = '"',
      textBlock =
          """
          'o/' + #p0.word                                                 | o/null
          "#p0.word + (#p0.missing ?: '/none')"                           | null/none
          'o' + (#p0.blank ?: '')                                         | o
          'o%s'.formatted(#p0.empty.orElse(''))                           | o
          "#p0.missing == null ? 'null' : 'o/' + #p0.missing"             | null
          "#p0.empty.isPresent() ? 'o/' + #p0.empty : #p0.word"           | null
          "#p0.empty.orElse(#p0.word)"                                    | null
          "#p0.present.orElse(null) + #p0.word"                           | 7null
          "#p0.word + T(java.util.Objects).toString(#p0.missing, 'null')" | nullnull
          "#p0.careful('annulled', #p0.missing)"                          | annulled
          "#p0.order.status() + #p0.list.get(0)"                          | annulledannulled
          'null/' + #p0.count() + '/' + (#p0.count() + 1)                 | null/1/3
          """)
  void acceptsAnExpressionThatHandlesAbsence(String expression, String text) {
    withService(
        expression,
        service -> {
          assertThat(service.key(new Input())).isEqualTo("once/" + text);
          assertThat(service.name(new Input())).isEqualTo(text);
        });
  }

  @ParameterizedTest
  @ValueSource(
      strings = {
        "'o/' + #p0.blank",
        "'o/%s'.formatted(#p0.blank)",
        "'o/'.concat(#p0.blank)",
        "T(String).join('/', {'o', #p0.blank})"
      })
  void refusesEmptyTextOnlyInAKey(String expression) {
    withService(
        expression,
        service -> {
          assertRefused(() -> service.key(new Input()));
          assertThat(service.name(new Input())).isEqualTo("o/");
        });
  }

  @Test
  void refusesANullFieldOnlyInAKey() {
    withService(
        "'o/' + #p0.order",
        service -> {
          assertRefused(() -> service.key(new Input()));
          assertThat(service.name(new Input())).isEqualTo("o/Order[status=annulled, id=null]");
        });
  }

  @ParameterizedTest
  @ValueSource(strings = {"#p0.order", "#p0.order.toString() + #p0.blank + #p0.list + #p0.empty"})
  void payloadMayHaveOptionalFields(String expression) {
    withService(expression, service -> service.payload(new Input()));
  }

  private static void assertRefused(Runnable call) {
    assertThatThrownBy(call::run)
        .isInstanceOf(IllegalArgumentException.class)
        .hasMessageContaining("cannot evaluate")
        .hasNoCause();
  }

  private static void withService(String expression, Consumer<Service> test) {
    new ApplicationContextRunner()
        .withConfiguration(
            AutoConfigurations.of(AopAutoConfiguration.class, HoldfastAutoConfiguration.class))
        .withBean(HoldfastClient.class, FakeClient::new)
        .withBean(Service.class)
        .withPropertyValues("expression=" + expression)
        .run(context -> test.accept(context.getBean(Service.class)));
  }
}
