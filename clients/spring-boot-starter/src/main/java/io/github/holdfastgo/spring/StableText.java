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
    return switch (value) {
      case null -> "null";
      case String text -> text;
      case byte[] bytes -> HexFormat.of().formatHex(bytes);
      case List<?> list -> list(list.stream().map(StableText::of));
      case Set<?> set -> list(set.stream().map(StableText::of).sorted());
      case Map<?, ?> map ->
          map.entrySet().stream()
              .map(entry -> of(entry.getKey()) + "=" + of(entry.getValue()))
              .sorted()
              .collect(joining(", ", "{", "}"));
      case Optional<?> optional when optional.isPresent() -> "Optional[" + of(optional.get()) + "]";
      case Object array when ObjectUtils.isArray(array) ->
          list(Stream.of(ObjectUtils.toObjectArray(array)).map(StableText::of));
      default -> ofObject(value);
    };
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
