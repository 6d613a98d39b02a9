package io.github.holdfastgo;

import com.google.gson.Gson;
import com.google.gson.JsonElement;
import com.google.gson.JsonObject;
import com.google.gson.JsonParseException;
import io.github.holdfastgo.DeadlockException.HeldLock;
import io.github.holdfastgo.Endpoint.Reply;
import java.util.List;
import java.util.Set;

/** A successful response, with the times at which the exchange began and ended. */
record Response(JsonObject body, long sent, long received) {
  private static final Gson GSON = new Gson();
  private static final Set<Integer> TEMPORARY = Set.of(408, 421, 429, 502, 503, 504);

  // These are not records, which Gson before 2.10 cannot decode.
  private static final class Problem {
    String detail;
    String holder;
    String code;
    List<Step> cycle = List.of();
  }

  private static final class Step {
    String name;
    String holder;
  }

  /** Decodes a response, or throws the exception for its status. */
  static Response decode(String url, Reply reply, long sent) {
    JsonObject body =
        switch (reply.status()) {
          case 200 -> parseOrNull(reply.body(), JsonObject.class);
          case 204 -> new JsonObject();
          default -> null;
        };
    if (body == null) {
      throw failure(url, reply);
    }
    if (!reply.warning().isEmpty()) {
      body.addProperty("warning", reply.warning()); // where a response with a body has its own
    }
    return new Response(body, sent, Time.now());
  }

  private static HoldfastException failure(String url, Reply reply) {
    int status = reply.status();
    Problem problem = reply.isProblem() ? parseOrNull(reply.body(), Problem.class) : null;
    String message = url + " responded with status " + status;
    if (problem == null) { // not from the daemon, so the status says nothing about the lock
      return status >= 500 || TEMPORARY.contains(status)
          ? new UnavailableException(message, status, null)
          : new HoldfastException(
              message + "; check that the URL points to holdfastd", status, null);
    }
    if (TEMPORARY.contains(status)) {
      return new UnavailableException(message + ": " + problem.detail, status, null, problem.code);
    }
    if ("deadlock".equals(problem.code)) {
      return new DeadlockException(
          problem.cycle.stream().map(step -> new HeldLock(step.name, step.holder)).toList());
    }
    return switch (status) {
      case 409 -> new ConflictException(problem.detail, problem.code, null);
      case 410 -> new LockLostException(problem.detail, null);
      case 423 -> new LockHeldException(problem.detail, problem.holder);
      default -> new HoldfastException(problem.detail, status, null);
    };
  }

  private static <T> T parseOrNull(String json, Class<T> type) {
    try {
      return GSON.fromJson(json, type);
    } catch (JsonParseException e) {
      return null;
    }
  }

  boolean has(String field) {
    return body.has(field);
  }

  /** Returns a required field. */
  JsonElement get(String field) {
    if (!body.has(field)) {
      throw new HoldfastException(
          "the response has no " + field + "; check that the URL points to holdfastd", 200, null);
    }
    return body.get(field);
  }

  /** Returns the part of this response that is in the given field. */
  Response part(String field) {
    return new Response(get(field).getAsJsonObject(), sent, received);
  }

  /**
   * Returns this response, unless its lease has only a third of its TTL left. Such a lease would
   * expire before an equally slow renewal is confirmed.
   */
  Response timely() {
    if (Time.until(deadline()) <= get("ttl_ms").getAsLong() / 3) {
      throw new UnavailableException(
          "the grant arrived too late to be renewed: either this process was paused, or the"
              + " response was too slow for the TTL");
    }
    return this;
  }

  /** Returns the deadline of the lease that this response describes. */
  long deadline() {
    return Math.min(sent + get("waited_ms").getAsLong(), received) + get("ttl_ms").getAsLong();
  }
}
