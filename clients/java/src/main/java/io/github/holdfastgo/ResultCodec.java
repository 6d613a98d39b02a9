package io.github.holdfastgo;

import java.lang.reflect.Type;

/**
 * Converts the results of idempotent runs to JSON and back; see {@link
 * HoldfastClient.Builder#codec}. It must be thread-safe. Clients in any language may replay a
 * result, so the JSON should not depend on the names of Java classes.
 */
public interface ResultCodec {
  /**
   * Returns the JSON text for a result, which is never null. Any exception becomes a {@link
   * ConflictException} with the code "unencodable", and so does text that is not JSON.
   *
   * @param type the result's declared type if the client knows it, and otherwise {@code Object}
   */
  String encode(Object value, Type type) throws Exception;

  /**
   * Returns the value of the given type for a JSON text, which may be {@code "null"}. Any exception
   * becomes the cause of a {@link HoldfastException}.
   */
  Object decode(String json, Type type) throws Exception;
}
