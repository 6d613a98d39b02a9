package io.github.holdfastgo;

import com.google.gson.JsonElement;
import com.google.gson.JsonObject;
import com.google.gson.JsonParser;
import com.google.gson.JsonPrimitive;
import io.github.holdfastgo.DeadlockException.HeldLock;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/**
 * The messages of the helper process. They are specified in
 * https://github.com/holdfast-go/holdfast/blob/main/docs/development/helper-protocol.md.
 */
final class Protocol {
  static final int VERSION = 1;

  private static final String RESULT_FIELD = ",\"result\":";

  private static final Pattern QUOTED_TEXT_OR_WORD =
      Pattern.compile("\"(?:[^\"\\\\]++|\\\\.)*+\"|\\w+");
  private static final Map<String, String> OPTION_NAMES =
      Map.of(
          "HoldAtLeast", "holdAtLeast",
          "HoldAtMost", "holdAtMost",
          "Expect", "expect",
          "OncePer", "oncePer",
          "Retention", "retention",
          "access_token", "accessToken");

  private Protocol() {}

  /**
   * Decodes a line from the helper. A stored result, which is always the last field, stays text. It
   * may be large, or nested too deeply for Gson, and that must not affect the other calls.
   */
  static Message parse(String line) {
    int start = line.indexOf(RESULT_FIELD);
    if (start < 0) {
      return new Message(JsonParser.parseString(line).getAsJsonObject());
    }
    String result = line.substring(start + RESULT_FIELD.length(), line.length() - 1);
    return parse(line.substring(0, start) + "}").with("result", result);
  }

  /** Encodes a message for the helper. The field "result" has text that is already JSON. */
  static String toLine(Message message) {
    if (!message.has("result")) {
      return message.fields().toString();
    }
    String others = toLine(message.without("result"));
    return others.substring(0, others.length() - 1) + RESULT_FIELD + message.text("result") + "}";
  }

  /** Adds Spring's way to set an address, because the starter leaves the default to the client. */
  private static String withOwnRemedy(String message) {
    return message.replace("or set HOLDFAST_STORE.", "or set HOLDFAST_STORE or holdfast.urls.");
  }

  /** Replaces Go's names of options with this client's. Quoted text is the application's own. */
  private static String withOwnOptionNames(String message) {
    return QUOTED_TEXT_OR_WORD
        .matcher(message)
        .replaceAll(word ->
            Matcher.quoteReplacement(OPTION_NAMES.getOrDefault(word.group(), word.group())));
  }

  /**
   * A line to or from the helper, or a part of one. It is immutable. As in Go, an absent field is
   * zero, false or empty.
   */
  record Message(JsonObject fields) {
    static final Message EMPTY = new Message(new JsonObject());

    static Message of(String op) {
      return EMPTY.with("op", op);
    }

    /** Returns a copy in which the field has the given value. Null removes the field. */
    Message with(String field, JsonElement value) {
      var copy = new JsonObject();
      fields.entrySet().forEach(entry -> copy.add(entry.getKey(), entry.getValue()));
      if (value == null) {
        copy.remove(field);
      } else {
        copy.add(field, value);
      }
      return new Message(copy);
    }

    Message with(String field, String value) {
      return with(field, value == null ? null : new JsonPrimitive(value));
    }

    Message with(String field, long value) {
      return with(field, new JsonPrimitive(value));
    }

    Message with(String flag) {
      return with(flag, new JsonPrimitive(true));
    }

    Message without(String field) {
      return with(field, (JsonElement) null);
    }

    boolean has(String field) {
      return fields.has(field);
    }

    String text(String field) {
      return has(field) ? fields.get(field).getAsString() : "";
    }

    long number(String field) {
      return has(field) ? fields.get(field).getAsLong() : 0;
    }

    /** Returns null if the field is absent. */
    Message part(String field) {
      return has(field) ? new Message(fields.getAsJsonObject(field)) : null;
    }

    List<Message> parts(String field) {
      var parts = new ArrayList<Message>();
      if (has(field)) {
        fields
            .getAsJsonArray(field)
            .forEach(part -> parts.add(new Message(part.getAsJsonObject())));
      }
      return parts;
    }

    /** Returns the error of a "stop" or a "done", or null if it has none. */
    Failure error() {
      return has("error") ? new Failure(part("error")) : null;
    }
  }

  /** An error as the helper reports it. Unlike an exception, it can be shared between threads. */
  record Failure(Message details) {
    static final Failure CLOSED = of("closed", "the client is closed");

    static Failure of(String kind, String message) {
      return new Failure(Message.EMPTY.with("kind", kind).with("message", message));
    }

    /** Returns the failure for a fault on this host. It must never pass for an outage. */
    static Failure refusal(String message) {
      return new Failure(of("unavailable", message).details.with("code", "refused"));
    }

    /** Returns a refusal that the client reports because the helper has "died" or is "silent". */
    static Failure ofHelper(String fault, String message) {
      return new Failure(refusal(message).details.with("helper", fault));
    }

    /** Returns the first argument of {@link #ofHelper}, or an empty string. */
    String helperFault() {
      return details.text("helper");
    }

    boolean is(String kind) {
      return details.text("kind").equals(kind);
    }

    /** Reports whether the lock is gone. */
    boolean isLoss() {
      return is("lost") || details.has("lost");
    }

    String message() {
      return withOwnRemedy(details.text("message"));
    }

    /** Returns the exception for the application, with the current thread's stack trace. */
    HoldfastException toException() {
      String message = message();
      String code = details.has("code") ? details.text("code") : null;
      int status = (int) details.number("status");
      return switch (details.text("kind")) {
        case "held" ->
            new LockHeldException(message, details.has("holder") ? details.text("holder") : null);
        case "unavailable" -> new UnavailableException(message, status, null, code);
        case "lost" -> new LockLostException(message);
        case "held_too_long" -> new HeldTooLongException(message);
        case "self_deadlock" -> new SelfDeadlockException(message);
        case "deadlock" -> new DeadlockException(cycle());
        case "conflict" -> new ConflictException(message, code, null);
        case "closed" -> new ClosedException(message);
        case "invalid" -> new HoldfastException(withOwnOptionNames(message), status, null);
        default -> new HoldfastException(message, status, null);
      };
    }

    private List<HeldLock> cycle() {
      return details.parts("cycle").stream()
          .map(lock -> new HeldLock(lock.text("name"), lock.text("holder")))
          .toList();
    }
  }
}
