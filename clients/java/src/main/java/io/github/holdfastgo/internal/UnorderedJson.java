package io.github.holdfastgo.internal;

import static java.util.stream.Collectors.joining;

import com.google.gson.JsonElement;
import com.google.gson.JsonParser;
import com.google.gson.JsonPrimitive;
import java.util.stream.StreamSupport;

/**
 * Compares JSON texts without regard to order, because a decoded set or map may iterate in another
 * order than the original. JSON does not tell a set from a list, so this applies to every array.
 * Applications must not use it.
 *
 * @hidden
 */
public final class UnorderedJson {
  private UnorderedJson() {}

  /** Reports whether two JSON texts have the same values. */
  public static boolean equal(String a, String b) {
    return a.equals(b)
        || sorted(JsonParser.parseString(a)).equals(sorted(JsonParser.parseString(b)));
  }

  private static String sorted(JsonElement json) {
    if (json.isJsonArray()) {
      return StreamSupport.stream(json.getAsJsonArray().spliterator(), false)
          .map(UnorderedJson::sorted)
          .sorted()
          .collect(joining(",", "[", "]"));
    }
    if (json.isJsonObject()) {
      return json.getAsJsonObject().entrySet().stream()
          .map(member -> new JsonPrimitive(member.getKey()) + ":" + sorted(member.getValue()))
          .sorted()
          .collect(joining(",", "{", "}"));
    }
    if (json instanceof JsonPrimitive primitive && primitive.isNumber()) {
      return primitive.getAsBigDecimal().stripTrailingZeros().toString();
    }
    return json.toString();
  }
}
