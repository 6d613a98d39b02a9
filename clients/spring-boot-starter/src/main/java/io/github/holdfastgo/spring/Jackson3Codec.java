package io.github.holdfastgo.spring;

import io.github.holdfastgo.ResultCodec;
import java.lang.reflect.Type;
import tools.jackson.databind.DeserializationFeature;
import tools.jackson.databind.JavaType;
import tools.jackson.databind.MapperFeature;
import tools.jackson.databind.ObjectWriter;
import tools.jackson.databind.cfg.DateTimeFeature;
import tools.jackson.databind.json.JsonMapper;

/** Encodes results with the application's mapper from Jackson 3. */
record Jackson3Codec(JsonMapper mapper) implements JacksonCodec {
  /** Takes an Object, so that the calling class can be loaded without this version of Jackson. */
  static ResultCodec of(Object bean) {
    // Jackson 3 would otherwise leave a final field, such as a list of lines, at its initial value.
    var builder = ((JsonMapper) bean).rebuild();
    return new Jackson3Codec(builder.enable(MapperFeature.ALLOW_FINAL_FIELDS_AS_MUTATORS).build());
  }

  @Override
  public String encode(Object value, Type type, Class<?> view) {
    ObjectWriter writer = view == null ? mapper.writer() : mapper.writerWithView(view);
    // Only the declared type has the type arguments, but it would hide a subclass's annotations.
    JavaType declared = mapper.constructType(type);
    if (declared.isContainerType() || declared.hasRawClass(value.getClass())) {
      writer = writer.forType(declared);
    }
    return writer.writeValueAsString(value);
  }

  @Override
  public Object decode(String json, Type type) {
    return mapper
        .readerFor(mapper.constructType(type))
        .with(DeserializationFeature.USE_BIG_DECIMAL_FOR_FLOATS)
        .without(DateTimeFeature.ADJUST_DATES_TO_CONTEXT_TIME_ZONE)
        .without(DeserializationFeature.FAIL_ON_UNKNOWN_PROPERTIES)
        .without(DeserializationFeature.FAIL_ON_NULL_FOR_PRIMITIVES)
        .readValue(json);
  }
}
