package io.github.holdfastgo;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.fail;

import io.github.holdfastgo.testing.FakeClient;
import java.lang.reflect.Type;
import java.time.Duration;
import java.time.temporal.ChronoUnit;
import java.util.ArrayList;
import java.util.List;
import java.util.function.Supplier;
import java.util.function.UnaryOperator;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.function.Executable;

/** Data that cannot be sent or read fails only its own call, and is never silently changed. */
class UnusualDataTest {
  private static final String HALF_AN_EMOJI = "a😀".substring(0, 2);
  private static final JobOptions DAILY = JobOptions.oncePer(ChronoUnit.DAYS);

  private final FakeClient locks = new FakeClient();
  private Lease bystander;

  @BeforeEach
  void holdAnotherLock() throws InterruptedException {
    bystander = locks.acquire("bystander 😀");
  }

  @AfterEach
  void otherLockWasHeldThroughout() {
    bystander.release();
  }

  @Test
  void unpairedSurrogateInAnIdentifierIsRefused() {
    for (String text : List.of(HALF_AN_EMOJI, "\ude00a", "\ude00\ud83d")) {
      List<Executable> calls =
          List.of(
              () -> locks.once(text, String.class, lease -> "ran"),
              () -> locks.forget(text),
              () -> locks.acquire(text),
              () -> locks.acquireAll(List.of("a", text)),
              () -> locks.getLock(text),
              () -> locks.lead(text, lease -> null),
              () -> locks.runJob(text, DAILY, lease -> {}),
              () -> locks.adopt(text),
              () -> locks.inspect(text),
              () -> locks.forceRelease("a", text, "test"),
              () -> LockOptions.defaults().withLabel(text),
              () -> OnceOptions.defaults().withLabel(text),
              () -> DAILY.withLabel(text),
              () -> HoldfastClient.builder().prefix(text),
              () -> HoldfastClient.builder().label(text),
              () -> HoldfastClient.builder().urls("redis://" + text),
              () -> HoldfastClient.builder().accessToken(text));
      for (Executable call : calls) {
        var e = assertThrows(IllegalArgumentException.class, call);
        assertThat(e).hasMessageContaining("unpaired surrogate U+D");
      }
    }
  }

  @Test
  void nameThatTheHelperRefusesFailsItsCall() {
    for (String name : List.of("a\nb", "a\0b", "a".repeat(1 << 20))) {
      assertThrows(HoldfastException.class, () -> locks.acquire(name));
    }
  }

  @Test
  void resultKeepsAnUnpairedSurrogate() throws Exception {
    String result = HALF_AN_EMOJI + "😀\\" + "\ude00";
    assertThat(locks.once("k", String.class, lease -> result)).isEqualTo(result);
    assertThat(locks.once("k", String.class, lease -> fail())).isEqualTo(result);
  }

  @Test
  void resultThatGsonCannotEncodeIsUnencodable() {
    List<Object> nested = List.of();
    for (int i = 0; i < 10_001; i++) {
      nested = List.of(nested);
    }
    var cycle = new ArrayList<Object>();
    cycle.add(cycle);
    for (Object result : List.of(nested, cycle, Double.NaN)) {
      locks.forget("k");
      assertUnencodable(() -> locks.once("k", Object.class, lease -> result));
      assertUnencodable(() -> locks.once("k", Object.class, lease -> fail()));
    }
  }

  @Test
  void textFromACodecIsSentAsOneLineOfJsonOrNotAtAll() throws Exception {
    var client = clientWithDecoder(json -> json);
    client.once("pretty", String.class, lease -> "{\r\n  \"a\": [\n    \"x\ny\"\n  ]\n}\n");
    assertThat(client.once("pretty", String.class, lease -> fail()))
        .isEqualTo("{\"a\":[\"x\\ny\"]}");

    String nested = "[".repeat(10_001) + "]".repeat(10_001);
    for (String text : List.of(nested, "9".repeat(5000), "[1,\nNaN]", "{}\n{\"op\":\"close\"}")) {
      client.forget("k");
      assertUnencodable(() -> client.once("k", String.class, lease -> text));
    }
  }

  @Test
  void resultThatOverflowsTheDecodersStackFailsItsCall() {
    var client = clientWithDecoder(UnusualDataTest::recurse);
    assertThatThrownBy(() -> client.once("k", String.class, lease -> "[]"))
        .isInstanceOf(HoldfastException.class)
        .hasMessageContaining("cannot decode the result");
  }

  @Test
  void jobFailsWithItsOwnErrorWhateverItsText() throws Exception {
    List<Supplier<String>> texts =
        List.of(
            () -> null,
            () -> fail("the exception has no text"),
            () -> recurse(""),
            () -> HALF_AN_EMOJI,
            () -> "a" + "😀".repeat(10 << 20));
    for (Supplier<String> text : texts) {
      var error = new OddException(text);
      HoldfastClient.Job<OddException> failing =
          lease -> {
            throw error;
          };
      // A run that had passed for a success, or had kept its lock, would make this a skip.
      JobOptions options = DAILY.withWait(Duration.ZERO);
      var thrown = assertThrows(Throwable.class, () -> locks.runJob("job", options, failing));
      assertThat(thrown == error).isTrue();
    }
  }

  @Test
  void errorsTextIsRepairedAndShortened() {
    assertThat(Text.describe(new OddException(() -> HALF_AN_EMOJI))).isEqualTo("a\uFFFD");
    assertThat(Text.describe(new OddException(() -> "a".repeat(1 << 20)))).hasSize(4096);
    assertThat(Text.describe(new OddException(() -> null))).endsWith("OddException");
  }

  @SuppressWarnings("serial")
  private static final class OddException extends Exception {
    private final Supplier<String> text;

    OddException(Supplier<String> text) {
      this.text = text;
    }

    @Override
    public String toString() {
      return text.get();
    }
  }

  private static String recurse(String text) {
    return recurse(text);
  }

  private static void assertUnencodable(Executable call) {
    assertThat(assertThrows(ConflictException.class, call).code()).isEqualTo("unencodable");
  }

  /** Returns a client that takes each result for its own JSON text. */
  private static HoldfastClient clientWithDecoder(UnaryOperator<String> decoder) {
    var codec =
        new ResultCodec() {
          @Override
          public String encode(Object value, Type type) {
            return (String) value;
          }

          @Override
          public Object decode(String json, Type type) {
            return decoder.apply(json);
          }
        };
    return new FakeClient(HoldfastClient.builder().codec(codec));
  }
}
