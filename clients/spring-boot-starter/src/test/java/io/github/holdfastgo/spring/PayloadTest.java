package io.github.holdfastgo.spring;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import io.github.holdfastgo.ConflictException;
import io.github.holdfastgo.HoldfastClient;
import io.github.holdfastgo.OnceOptions;
import io.github.holdfastgo.testing.FakeClient;
import java.util.LinkedHashMap;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.MethodSource;
import org.springframework.boot.autoconfigure.AutoConfigurations;
import org.springframework.boot.test.context.runner.ApplicationContextRunner;

class PayloadTest {
  record Order(String sku, Object detail) {}

  /** Leaves out of its text what changes with each attempt. */
  record Message(Set<String> tags, int attempt) {
    @Override
    public String toString() {
      return "Message(tags=" + tags + ")";
    }
  }

  /** Prints itself as the data classes of Lombok and Kotlin do. */
  static class Cart {
    private final Set<String> items;
    private final Cart self = this;

    Cart(Set<String> items) {
      this.items = items;
    }

    @Override
    public String toString() {
      return "Cart(items=" + items + ")";
    }
  }

  static class Payments {
    @Idempotent(value = "'whole'", payload = "#order")
    int whole(Object order, int result) {
      return result;
    }

    @Idempotent(value = "'joined'", payload = "'user/' + #order")
    int joined(Object order, int result) {
      return result;
    }
  }

  record Inputs(Object first, Object retry, Object other) {}

  private final FakeClient locks = new FakeClient();

  private final ApplicationContextRunner application =
      new ApplicationContextRunner()
          .withConfiguration(AutoConfigurations.of(HoldfastAutoConfiguration.class))
          .withBean(HoldfastClient.class, () -> locks)
          .withBean(Payments.class);

  private static Set<String> set(String... elements) {
    return new LinkedHashSet<>(List.of(elements));
  }

  private static Map<String, Integer> map(String... keys) {
    var map = new LinkedHashMap<String, Integer>();
    Stream.of(keys).forEach(key -> map.put(key, 1));
    return map;
  }

  static Stream<Inputs> inputs() {
    return Stream.of(
        new Inputs(new String[] {"a", "b"}, new String[] {"a", "b"}, new String[] {"b", "a"}),
        new Inputs(new int[] {1, 2}, new int[] {1, 2}, new int[] {1, 3}),
        new Inputs(new byte[] {1}, new byte[] {1}, new byte[] {2}),
        new Inputs(set("b", "a"), set("a", "b"), set("a", "c")),
        new Inputs(map("b", "a"), map("a", "b"), Map.of("a", 1, "b", 2)),
        new Inputs(List.of("b", "a"), List.of("b", "a"), List.of("a", "b")),
        new Inputs(List.of(set("b", "a")), List.of(set("a", "b")), List.of(set("a"), set("b"))),
        new Inputs(Optional.of(set("b", "a")), Optional.of(set("a", "b")), Optional.empty()),
        new Inputs(new Cart(set("b", "a")), new Cart(set("a", "b")), new Cart(set("a"))),
        new Inputs(new Message(set("b", "a"), 1), new Message(set("a", "b"), 2), null));
  }

  @ParameterizedTest
  @MethodSource("inputs")
  void replaysAnEqualInputAndRefusesAnother(Inputs inputs) {
    var first = new Order("book", inputs.first());
    var retry = new Order("book", inputs.retry());
    var other = new Order("book", inputs.other());
    application.run(context -> {
      Payments payments = context.getBean(Payments.class);
      payments.whole(first, 1);
      assertThat(payments.whole(retry, 2)).isOne();
      assertMismatch(() -> payments.whole(other, 3));

      payments.joined(first, 1);
      assertThat(payments.joined(retry, 2)).isOne();
      assertMismatch(() -> payments.joined(other, 3));
    });
  }

  @Test
  void comparesAnArrayThatIsTheWholePayload() {
    application.run(context -> {
      Payments payments = context.getBean(Payments.class);
      payments.whole(new long[] {1}, 1);
      assertThat(payments.whole(new long[] {1}, 2)).isOne();
      assertMismatch(() -> payments.whole(new long[] {2}, 3));
    });
  }

  @Test
  void replaysARunThatWasStoredWithUnsortedText() {
    var order = new Order("book", set("b", "a"));
    application.run(context -> {
      store("whole", "Order[sku=book, detail=[b, a]]");
      store("joined", "user/Order[sku=book, detail=[b, a]]");
      Payments payments = context.getBean(Payments.class);
      assertThat(payments.whole(order, 2)).isOne();
      assertThat(payments.joined(order, 2)).isOne();
      assertMismatch(() -> payments.whole(new Order("book", set("b", "c")), 3));
    });
  }

  @Test
  void refusesAFieldThatNoRetryCouldMatch() {
    application.run(context -> {
      Payments payments = context.getBean(Payments.class);
      assertThatThrownBy(() -> payments.whole(new Order("book", new Object()), 1))
          .isInstanceOf(IllegalArgumentException.class)
          .hasMessageContainingAll("java.lang.Object", "has no toString");
    });
  }

  private void store(String key, String payload) throws InterruptedException {
    var options = OnceOptions.defaults().withPayload(payload.getBytes(UTF_8));
    locks.once(key, Integer.class, options, lease -> 1);
  }

  private static void assertMismatch(Runnable call) {
    assertThatThrownBy(call::run)
        .isInstanceOfSatisfying(
            ConflictException.class, e -> assertThat(e.code()).isEqualTo("mismatch"));
  }
}
