package io.github.holdfastgo;

import java.util.Objects;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/**
 * Prepares the application's strings for the helper, which reads UTF-8. An unpaired surrogate has
 * no form in UTF-8, and would silently become a question mark.
 */
final class Text {
  /** A regular expression takes a valid pair for one code point, which is in another category. */
  private static final Pattern UNPAIRED_SURROGATE = Pattern.compile("\\p{Cs}");

  /** Far more characters than a job's record keeps. */
  private static final int MAX_ERROR_LENGTH = 4096;

  private Text() {}

  /** Like {@link #check}, but also rejects an empty name, which would be valid with a prefix. */
  static String checkName(String what, String name) {
    if (Objects.requireNonNull(name, what).isEmpty()) {
      throw new IllegalArgumentException("the " + what + " must not be empty");
    }
    return check(what, name);
  }

  /**
   * Returns text that identifies something, or null for null. It throws IllegalArgumentException
   * for an unpaired surrogate, without quoting the text, which may be secret.
   */
  static String check(String what, String text) {
    if (text == null) {
      return null;
    }
    Matcher surrogate = UNPAIRED_SURROGATE.matcher(text);
    if (surrogate.find()) {
      throw new IllegalArgumentException(
          ("the %s has the unpaired surrogate U+%04X at index %d, so it is not valid Unicode; cut"
                  + " text only between code points, and encode binary data as hexadecimal")
              .formatted(what, (int) text.charAt(surrogate.start()), surrogate.start()));
    }
    return text;
  }

  /** Replaces each unpaired surrogate with U+FFFD, for text that only people read. */
  static String repair(String text) {
    return UNPAIRED_SURROGATE.matcher(text).replaceAll("\uFFFD");
  }

  /** Writes each unpaired surrogate in a JSON text as an escape sequence, which preserves it. */
  static String escapeSurrogates(String json) {
    return UNPAIRED_SURROGATE
        .matcher(json)
        .replaceAll(match -> "\\\\u" + Integer.toHexString(match.group().charAt(0)));
  }

  /** Returns the start of an exception's text, or its class if it cannot provide one. */
  static String describe(Throwable error) {
    try {
      String text = error.toString();
      return repair(text.substring(0, Math.min(text.length(), MAX_ERROR_LENGTH)));
    } catch (Throwable e) { // the caller has a lock to release
      return error.getClass().getName();
    }
  }
}
