package io.github.holdfastgo.spring;

import java.util.Arrays;
import java.util.Collection;
import java.util.List;
import java.util.Optional;
import java.util.OptionalDouble;
import java.util.OptionalInt;
import java.util.OptionalLong;
import java.util.regex.Pattern;
import java.util.stream.Stream;

/**
 * Finds the values that Java silently turns into wrong text. Each method takes a value and some
 * text that was made from it. It returns the problem as the end of a sentence, such as "is null".
 */
final class KeyParts {
  private static final List<Object> EMPTY_OPTIONALS =
      List.of(Optional.empty(), OptionalInt.empty(), OptionalLong.empty(), OptionalDouble.empty());

  /** How an absent value prints. Spring 7 converts an empty Optional to null, unlike Spring 6. */
  private static final String ABSENT = "(null|Optional\\w*\\.empty)";

  private static final Pattern ABSENT_WORD =
      Pattern.compile("(?<![a-z])" + ABSENT + "(?![a-z])", Pattern.CASE_INSENSITIVE);

  /** Matches the text of maps, records, and the data classes of Lombok and Kotlin. */
  private static final Pattern ABSENT_FIELD = Pattern.compile("=" + ABSENT + "[,)}\\]]");

  private KeyParts() {}

  /** Finds an absent value, with which unrelated calls would share a key. */
  static Optional<String> findAbsent(Object value, String text) {
    long words = countAbsentWords(text);
    if (words == 0) {
      return Optional.empty();
    }
    // The string "null" is a value like any other, and so accounts for one of the words.
    List<Object> parts = flatten(value).toList();
    for (Object part : parts) {
      if (part instanceof CharSequence string) {
        words -= countAbsentWords(string);
      }
    }
    if (words <= 0) {
      return Optional.empty();
    }
    for (Object part : parts) {
      String verb = part == value ? "is " : "contains ";
      if (part == null) {
        return Optional.of(verb + "null");
      }
      if (EMPTY_OPTIONALS.contains(part)) {
        return Optional.of(verb + "an empty Optional");
      }
      if (showsAbsentField(part, text)) {
        return Optional.of("has a field that is null or empty");
      }
    }
    return Optional.empty();
  }

  /** Finds a class name and a hash code, with which related calls would not share a key. */
  static Optional<String> findIdentity(Object value, String text) {
    boolean found =
        text.contains("@") && flatten(value).anyMatch(part -> showsIdentity(part, text));
    return found ? Optional.of("has no toString") : Optional.empty();
  }

  private static long countAbsentWords(CharSequence text) {
    return ABSENT_WORD.matcher(text).results().count();
  }

  private static boolean showsAbsentField(Object part, String text) {
    if (part instanceof CharSequence || !ABSENT_FIELD.matcher(text).find()) {
      return false;
    }
    String own = part.toString();
    return text.contains(own) && ABSENT_FIELD.matcher(own).find();
  }

  private static boolean showsIdentity(Object part, String text) {
    if (part == null) {
      return false;
    }
    // An entity's hashCode may load its associations, so look for the class first.
    String start = part.getClass().getName() + "@";
    return text.contains(start) && text.contains(start + Integer.toHexString(part.hashCode()));
  }

  /** Returns the value, and everything in it if it is a collection, an array or an Optional. */
  private static Stream<Object> flatten(Object value) {
    Stream<?> elements = Stream.empty();
    if (value instanceof Collection<?> collection) {
      elements = collection.stream();
    } else if (value instanceof Object[] array) {
      elements = Arrays.stream(array);
    } else if (value instanceof Optional<?> optional) {
      elements = optional.stream();
    }
    return Stream.concat(Stream.of(value), elements.flatMap(KeyParts::flatten));
  }
}
