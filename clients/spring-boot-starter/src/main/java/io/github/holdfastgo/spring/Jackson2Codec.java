package io.github.holdfastgo.spring;

import com.fasterxml.jackson.databind.DeserializationFeature;
import com.fasterxml.jackson.databind.JavaType;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.ObjectWriter;
import io.github.holdfastgo.ResultCodec;
import java.io.IOException;
import java.lang.reflect.Type;

/** Encodes results with the application's mapper from Jackson 2. */
record Jackson2Codec(ObjectMapper mapper) implements JacksonCodec {
  /** Takes an Object, so that the calling class can be loaded without this version of Jackson. */
  static ResultCodec of(Object bean) {
    var mapper = (ObjectMapper) bean;
    String format = mapper.getFactory().getFormatName();
    if (format != null && !format.equals("JSON")) {
      throw ApplicationCodec.needsCodec("its ObjectMapper writes " + format);
    }
    return new Jackson2Codec(mapper);
  }

  @Override
  public String encode(Object value, Type type, Class<?> view) throws IOException {
    ObjectWriter writer = view == null ? mapper.writer() : mapper.writerWithView(view);
    // Only the declared type has the type arguments, but it would hide a subclass's annotations.
    JavaType declared = mapper.constructType(type);
    if (declared.isContainerType() || declared.hasRawClass(value.getClass())) {
      writer = writer.forType(declared);
    }
    return writer.writeValueAsString(value);
  }

  @Override
  public Object decode(String json, Type type) throws IOException {
    return mapper
        .readerFor(mapper.constructType(type))
        .with(DeserializationFeature.USE_BIG_DECIMAL_FOR_FLOATS)
        .without(DeserializationFeature.ADJUST_DATES_TO_CONTEXT_TIME_ZONE)
        .without(DeserializationFeature.FAIL_ON_UNKNOWN_PROPERTIES)
        .without(DeserializationFeature.FAIL_ON_NULL_FOR_PRIMITIVES)
        .readValue(json);
  }
}
