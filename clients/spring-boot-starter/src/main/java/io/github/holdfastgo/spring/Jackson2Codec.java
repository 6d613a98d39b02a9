package io.github.holdfastgo.spring;

import com.fasterxml.jackson.databind.JavaType;
import com.fasterxml.jackson.databind.ObjectMapper;
import io.github.holdfastgo.ResultCodec;
import java.io.IOException;
import java.lang.reflect.Type;

/** Encodes results with the application's mapper from Jackson 2. */
record Jackson2Codec(ObjectMapper mapper) implements ResultCodec {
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
  public String encode(Object value, Type type) throws IOException {
    // Only the declared type has the type arguments, but it would hide a subclass's annotations.
    JavaType declared = mapper.constructType(type);
    if (declared.isContainerType() || declared.hasRawClass(value.getClass())) {
      return mapper.writerFor(declared).writeValueAsString(value);
    }
    return mapper.writeValueAsString(value);
  }

  @Override
  public Object decode(String json, Type type) throws IOException {
    return mapper.readValue(json, mapper.constructType(type));
  }
}
