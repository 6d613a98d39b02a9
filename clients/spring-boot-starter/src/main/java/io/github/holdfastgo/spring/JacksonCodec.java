package io.github.holdfastgo.spring;

import io.github.holdfastgo.ResultCodec;
import java.io.IOException;
import java.lang.reflect.Type;

/**
 * A codec that uses the application's mapper from either version of Jackson.
 *
 * <p>The mapper's settings for reading are meant for requests, so decoding overrides those that
 * would spoil a replay. It keeps a decimal's digits and a time's offset, and tolerates a computed
 * property or a hidden primitive.
 */
interface JacksonCodec extends ResultCodec {
  /**
   * A result of which only the properties in a JsonView are stored. Filtering the replay would be
   * too late, because an Object comes back as a map, to which Jackson applies no view.
   */
  record WithView(Object value, Class<?> view) {}

  /** Encodes the properties that are in the view, or all of them if that is null. */
  String encode(Object value, Type type, Class<?> view) throws IOException;

  @Override
  default String encode(Object value, Type type) throws IOException {
    if (value instanceof WithView result) {
      return encode(result.value(), type, result.view());
    }
    return encode(value, type, null);
  }
}
