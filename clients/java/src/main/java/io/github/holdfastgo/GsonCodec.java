package io.github.holdfastgo;

import static java.time.format.DateTimeFormatter.ISO_LOCAL_DATE_TIME;
import static java.time.format.DateTimeFormatter.ISO_LOCAL_TIME;
import static java.time.format.DateTimeFormatter.ISO_OFFSET_DATE_TIME;
import static java.time.format.DateTimeFormatter.ISO_OFFSET_TIME;
import static java.time.format.DateTimeFormatter.ISO_ZONED_DATE_TIME;

import com.google.gson.Gson;
import com.google.gson.GsonBuilder;
import com.google.gson.JsonElement;
import com.google.gson.ToNumberPolicy;
import com.google.gson.TypeAdapter;
import com.google.gson.TypeAdapterFactory;
import com.google.gson.reflect.TypeToken;
import com.google.gson.stream.JsonReader;
import com.google.gson.stream.JsonToken;
import com.google.gson.stream.JsonWriter;
import java.io.IOException;
import java.lang.reflect.ParameterizedType;
import java.lang.reflect.Type;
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
import java.time.ZonedDateTime;
import java.util.List;
import java.util.Optional;
import java.util.function.Function;

/** The default codec. */
final class GsonCodec implements ResultCodec {
  static final GsonCodec INSTANCE = new GsonCodec();

  private final Gson gson;

  private GsonCodec() {
    var builder =
        new GsonBuilder().serializeNulls().setObjectToNumberStrategy(ToNumberPolicy.LONG_OR_DOUBLE);
    // The formatters always include the seconds, which RFC 3339 requires and toString may omit.
    List.of(
            new IsoText<>(Instant.class, Instant::toString, Instant::parse),
            new IsoText<>(LocalDate.class, LocalDate::toString, LocalDate::parse),
            new IsoText<>(LocalTime.class, ISO_LOCAL_TIME::format, LocalTime::parse),
            new IsoText<>(LocalDateTime.class, ISO_LOCAL_DATE_TIME::format, LocalDateTime::parse),
            new IsoText<>(OffsetTime.class, ISO_OFFSET_TIME::format, OffsetTime::parse),
            new IsoText<>(
                OffsetDateTime.class, ISO_OFFSET_DATE_TIME::format, OffsetDateTime::parse),
            new IsoText<>(ZonedDateTime.class, ISO_ZONED_DATE_TIME::format, ZonedDateTime::parse),
            new IsoText<>(Year.class, Year::toString, Year::parse),
            new IsoText<>(YearMonth.class, YearMonth::toString, YearMonth::parse),
            new IsoText<>(MonthDay.class, MonthDay::toString, MonthDay::parse),
            new IsoText<>(Duration.class, Duration::toString, Duration::parse),
            new IsoText<>(Period.class, Period::toString, Period::parse),
            new IsoText<>(ZoneId.class, ZoneId::getId, ZoneId::of))
        .forEach(builder::registerTypeAdapterFactory);
    builder.registerTypeAdapterFactory(new OptionalContent());
    // Gson's own format for a Date has neither the milliseconds nor the zone.
    builder.setDateFormat("yyyy-MM-dd'T'HH:mm:ss.SSSXXX");
    gson = builder.create();
  }

  @Override
  public String encode(Object value, Type type) {
    JsonElement json = gson.toJsonTree(value);
    if (json.isJsonNull() && !(value instanceof JsonElement) && !Optional.empty().equals(value)) {
      throw new IllegalArgumentException("Gson discards " + value.getClass() + "; use a record");
    }
    return json.toString();
  }

  @Override
  public Object decode(String json, Type type) {
    return gson.fromJson(json, type);
  }

  /** Stores an Optional as its content or as null. Left to itself, Gson fails on one. */
  private static final class OptionalContent implements TypeAdapterFactory {
    @Override
    @SuppressWarnings("unchecked") // T is an Optional of the content's type
    public <T> TypeAdapter<T> create(Gson gson, TypeToken<T> type) {
      if (type.getRawType() != Optional.class) {
        return null;
      }
      Type contentType =
          type.getType() instanceof ParameterizedType generic
              ? generic.getActualTypeArguments()[0]
              : Object.class;
      var content = (TypeAdapter<Object>) gson.getAdapter(TypeToken.get(contentType));
      return new TypeAdapter<T>() {
        @Override
        public void write(JsonWriter out, T value) throws IOException {
          content.write(out, value == null ? null : ((Optional<?>) value).orElse(null));
        }

        @Override
        public T read(JsonReader in) throws IOException {
          return (T) Optional.ofNullable(content.read(in));
        }
      };
    }
  }

  /**
   * Stores a type from java.time as ISO 8601 text, as other languages do. Left to itself, Gson
   * before 2.14 fails on these types, and later versions write their private fields.
   */
  private record IsoText<V>(Class<V> base, Function<V, String> format, Function<String, V> parse)
      implements TypeAdapterFactory {
    @Override
    public <T> TypeAdapter<T> create(Gson gson, TypeToken<T> type) {
      if (!base.isAssignableFrom(type.getRawType())) {
        return null;
      }
      return new TypeAdapter<T>() {
        @Override
        public void write(JsonWriter out, T value) throws IOException {
          out.value(format.apply(base.cast(value)));
        }

        @Override
        @SuppressWarnings("unchecked") // the cast to the raw type checks it
        public T read(JsonReader in) throws IOException {
          if (in.peek() == JsonToken.BEGIN_OBJECT) { // stored by a plain Gson
            return gson.getDelegateAdapter(IsoText.this, type).read(in);
          }
          return (T) type.getRawType().cast(parse.apply(in.nextString()));
        }
      }.nullSafe();
    }
  }
}
