package io.github.holdfastgo;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.fail;

import com.google.gson.Gson;
import io.github.holdfastgo.testing.FakeClient;
import java.lang.reflect.Type;
import java.math.BigDecimal;
import java.math.BigInteger;
import java.time.Duration;
import java.time.Instant;
import java.time.LocalDate;
import java.time.LocalDateTime;
import java.time.LocalTime;
import java.time.MonthDay;
import java.time.OffsetDateTime;
import java.time.OffsetTime;
import java.time.Period;
import java.time.Year;
import java.time.YearMonth;
import java.time.ZoneId;
import java.time.ZoneOffset;
import java.time.ZonedDateTime;
import java.util.Date;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.TreeSet;
import org.junit.jupiter.api.Test;

class ResultCodecTest {
  /** Takes each result for its own JSON text. */
  private static final class Verbatim implements ResultCodec {
    @Override
    public String encode(Object value, Type type) {
      return (String) value;
    }

    @Override
    public Object decode(String json, Type type) {
      return json;
    }
  }

  private final HoldfastClient plain = new FakeClient();
  private final HoldfastClient verbatim =
      new FakeClient(HoldfastClient.builder().codec(new Verbatim()));

  @Test
  void timesAreStoredAsIsoText() {
    var texts = new HashMap<Object, String>();
    texts.put(Instant.EPOCH, "1970-01-01T00:00:00Z");
    texts.put(LocalDate.of(2026, 3, 1), "2026-03-01");
    texts.put(LocalTime.NOON, "12:00:00");
    texts.put(LocalDateTime.parse("2026-03-01T12:00"), "2026-03-01T12:00:00");
    texts.put(OffsetTime.parse("12:00+01:00"), "12:00:00+01:00");
    texts.put(OffsetDateTime.parse("2026-03-01T12:00+01:00"), "2026-03-01T12:00:00+01:00");
    texts.put(ZonedDateTime.parse("2026-03-01T12:00Z[UTC]"), "2026-03-01T12:00:00Z[UTC]");
    texts.put(Year.of(2026), "2026");
    texts.put(YearMonth.of(2026, 3), "2026-03");
    texts.put(MonthDay.of(3, 1), "--03-01");
    texts.put(Duration.ofSeconds(90), "PT1M30S");
    texts.put(Period.ofDays(2), "P2D");
    texts.put(ZoneId.of("Europe/Paris"), "Europe/Paris");
    texts.put(ZoneOffset.ofHours(1), "+01:00");
    texts.forEach((value, text) -> {
      String json = GsonCodec.INSTANCE.encode(value, value.getClass());
      assertThat(json).isEqualTo('"' + text + '"');
      assertThat(GsonCodec.INSTANCE.decode(json, value.getClass())).isEqualTo(value);
    });
  }

  @Test
  void timesFromOtherEncodersAreDecoded() {
    for (String json : List.of("\"1970-01-01T01:00:00+01:00\"", new Gson().toJson(Instant.EPOCH))) {
      assertThat(GsonCodec.INSTANCE.decode(json, Instant.class)).isEqualTo(Instant.EPOCH);
    }
  }

  @Test
  void dateKeepsItsInstantInEveryZone() {
    var date = new Date(1_700_000_000_123L);
    String json = GsonCodec.INSTANCE.encode(date, Date.class);
    assertThat(GsonCodec.INSTANCE.decode(json, Date.class)).isEqualTo(date);
    assertThat(GsonCodec.INSTANCE.decode(json, Instant.class)).isEqualTo(date.toInstant());
    String fromTokyo = "\"2023-11-15T07:13:20.123+09:00\"";
    assertThat(GsonCodec.INSTANCE.decode(fromTokyo, Date.class)).isEqualTo(date);
  }

  record Delivery(Optional<LocalDate> sent, Optional<LocalDate> received) {}

  @Test
  void optionalFieldsAreReplayed() throws Exception {
    var delivery = new Delivery(Optional.of(LocalDate.EPOCH), Optional.empty());
    assertThat(plain.once("k", Delivery.class, lease -> delivery)).isEqualTo(delivery);
  }

  @Test
  void genericResultIsReplayed() throws Exception {
    var type = new TypeRef<Map<LocalDate, List<Long>>>() {};
    var result = Map.of(LocalDate.EPOCH, List.of(Long.MAX_VALUE));
    assertThat(plain.once("k", type, OnceOptions.defaults(), lease -> result)).isEqualTo(result);
    assertThat(plain.once("k", type, OnceOptions.defaults(), lease -> fail())).isEqualTo(result);
  }

  static class Outcome {
    String id = "7";
  }

  static class Declined extends Outcome {
    boolean declined = true;
  }

  @Test
  void resultThatDecodingChangesCountsAsDone() {
    Map<Object, Type> results =
        Map.of(
            new Declined(),
            Outcome.class,
            List.of(new Declined()),
            new TypeRef<List<Outcome>>() {}.type(),
            Map.of("id", BigInteger.TWO.pow(70)),
            Map.class,
            new BigDecimal("0.12345678901234567890123"),
            Object.class);
    results.forEach((result, type) -> {
      String key = type.getTypeName();
      var options = OnceOptions.defaults();
      assertThatThrownBy(() -> plain.once(key, type, options, lease -> result))
          .hasMessageContaining("changes when it is decoded as " + key);
      assertThatThrownBy(() -> plain.once(key, type, options, lease -> fail()))
          .hasFieldOrPropertyWithValue("code", "unencodable");
    });
  }

  @Test
  void orderAndNotationAreNoChange() throws Exception {
    var result =
        Map.of("id", Long.MAX_VALUE, "price", new BigDecimal("1.50"), "count", 3, "rate", 0.1f);
    assertThat(plain.once("map", Map.class, lease -> result).get("id")).isEqualTo(Long.MAX_VALUE);
    var descending = new TreeSet<>(List.of("a", "b", "c")).descendingSet();
    assertThat(plain.once("set", TreeSet.class, lease -> new TreeSet<>(descending)).size())
        .isEqualTo(3);
  }

  @Test
  void resultOfAnotherTypeIsAnError() throws Exception {
    plain.once("k", String.class, lease -> "paid");
    var e = assertThrows(HoldfastException.class, () -> plain.once("k", Long.class, lease -> 1L));
    assertThat(e).hasMessageContaining("cannot decode the result as java.lang.Long");
  }

  @Test
  void resultIsEncodedOnlyOnce() throws Exception {
    String json = "{\"total\":0.10,\"count\":0,\"note\":null}";
    try (IdempotentRun run = verbatim.begin("k", OnceOptions.defaults())) {
      run.setResult(json);
      run.finish();
    }
    assertThat(verbatim.once("k", String.class, lease -> fail())).isEqualTo(json);
  }

  @Test
  void textThatIsNotJsonIsUnencodable() {
    for (String text : List.of("", "paid", "NaN", "{a:1}", "1 2")) {
      var e =
          assertThrows(
              ConflictException.class,
              () -> verbatim.once("k" + text, String.class, lease -> text));
      assertThat(e.code()).isEqualTo("unencodable");
    }
  }
}
