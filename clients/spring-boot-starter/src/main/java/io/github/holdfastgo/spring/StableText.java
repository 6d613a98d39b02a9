package io.github.holdfastgo.spring;

import static java.util.stream.Collectors.joining;

import java.lang.reflect.Field;
import java.lang.reflect.Modifier;
import java.util.ArrayList;
import java.util.HexFormat;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.stream.Stream;
import org.springframework.util.ObjectUtils;
import org.springframework.util.ReflectionUtils;

/**
 * Turns a payload into text that is the same for an equal input, in every JVM. That is its {@code
 * toString}, with each array's elements in place of its identity, and with sets and maps sorted.
 */
final class StableText {
  private StableText() {}

  /** Throws IllegalArgumentException if a part of the value prints only its identity. */
  static String of(Object value) {
    if (value instanceof byte[] bytes) {
      return HexFormat.of().formatHex(bytes);
    }
    if (ObjectUtils.isArray(value)) {
      return list(Stream.of(ObjectUtils.toObjectArray(value)).map(StableText::of));
    }
    if (value instanceof List<?> list) {
      return list(list.stream().map(StableText::of));
    }
    if (value instanceof Set<?> set) {
      return list(set.stream().map(StableText::of).sorted());
    }
    if (value instanceof Map<?, ?> map) {
      return map.entrySet().stream()
          .map(entry -> of(entry.getKey()) + "=" + of(entry.getValue()))
          .sorted()
          .collect(joining(", ", "{", "}"));
    }
    if (value instanceof Optional<?> optional && optional.isPresent()) {
      return "Optional[" + of(optional.get()) + "]";
    }
    return value == null || value instanceof String ? String.valueOf(value) : ofObject(value);
  }

  private static String list(Stream<String> elements) {
    return elements.collect(joining(", ", "[", "]"));
  }

  /**
   * Rewrites the fields that the object prints as "name=value", as records and the data classes of
   * Lombok and Kotlin do. A field that its toString leaves out stays out of the comparison.
   */
  private static String ofObject(Object object) {
    String text = object.toString();
    if (text.contains("@") && text.equals(ObjectUtils.identityToString(object))) {
      throw new IllegalArgumentException(object.getClass().getName() + " has no toString");
    }
    if (!text.contains("=")) {
      return text;
    }
    for (Field field : fields(object.getClass())) {
      String label = field.getName() + "=";
      if (!text.contains(label) || !field.trySetAccessible()) {
        continue;
      }
      Object part = ReflectionUtils.getField(field, object);
      String printed = label + part;
      if (text.contains(printed)) {
        text = text.replace(printed, label + of(part));
      }
    }
    return text;
  }

  private static List<Field> fields(Class<?> type) {
    var fields = new ArrayList<Field>();
    ReflectionUtils.doWithFields(
        type, fields::add, field -> !Modifier.isStatic(field.getModifiers()));
    return fields;
  }
}
