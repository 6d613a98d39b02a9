package io.github.holdfastgo.spring;

import io.github.holdfastgo.ResultCodec;
import java.lang.reflect.Type;
import tools.jackson.databind.JavaType;
import tools.jackson.databind.json.JsonMapper;

/** Encodes results with the application's mapper from Jackson 3. */
record Jackson3Codec(JsonMapper mapper) implements ResultCodec {
  /** Takes an Object, so that the calling class can be loaded without this version of Jackson. */
  static ResultCodec of(Object bean) {
    return new Jackson3Codec((JsonMapper) bean);
  }

  @Override
  public String encode(Object value, Type type) {
    // Only the declared type has the type arguments, but it would hide a subclass's annotations.
    JavaType declared = mapper.constructType(type);
    if (declared.isContainerType() || declared.hasRawClass(value.getClass())) {
      return mapper.writerFor(declared).writeValueAsString(value);
    }
    return mapper.writeValueAsString(value);
  }

  @Override
  public Object decode(String json, Type type) {
    return mapper.readValue(json, mapper.constructType(type));
  }
}
