package io.github.holdfastgo;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.google.gson.Gson;
import com.google.gson.JsonElement;
import com.google.gson.JsonObject;
import com.google.gson.JsonPrimitive;
import java.util.Set;

/** An idempotent run that has started and must record its outcome. */
record Run(Transport transport, Gson gson, Lease lease) {
  private static final int MAX_RESULT_BYTES = 8 << 20;
  private static final Set<Integer> BODY_REJECTED = Set.of(400, 413, 422);

  <T, E extends Exception> T perform(HoldfastClient.Work<T, E> work) throws E {
    // Unless finish has released the lease, closing it leaves the run interrupted.
    try (lease) {
      T result;
      try {
        result = work.run(lease);
      } catch (NoEffectException e) {
        try {
          finish("no_effect", new JsonPrimitive(true));
        } catch (HoldfastException failure) {
          e.addSuppressed(failure);
        }
        throw e;
      }
      store(result);
      return result;
    }
  }

  private void store(Object result) {
    try {
      finish("result", encode(result));
    } catch (RuntimeException | StackOverflowError e) { // Gson does not detect cycles
      if (e instanceof HoldfastException failure && !BODY_REJECTED.contains(failure.status())) {
        throw failure;
      }
      finish("unencodable", new JsonPrimitive(true));
      throw new ConflictException(
          "the work is done, but its result cannot be stored: " + e, "unencodable", e);
    }
  }

  private JsonElement encode(Object result) {
    JsonElement json = gson.toJsonTree(result);
    if (json.isJsonNull() && result != null && !(result instanceof JsonElement)) {
      throw new IllegalArgumentException("Gson discards " + result.getClass() + "; use a record");
    }
    int size = json.toString().getBytes(UTF_8).length;
    if (size > MAX_RESULT_BYTES) {
      throw new IllegalArgumentException(size + " bytes exceed the limit of 8 MiB");
    }
    return json;
  }

  /** Records the outcome and releases the lock, retrying until the lease's current deadline. */
  private void finish(String field, JsonElement value) {
    JsonObject body = lease.newRequest();
    body.add(field, value);
    lease.markReleased(); // a concurrent renewal would mistake the release for a loss
    Threads.uninterruptibly(() -> sendUntil(lease.deadline(), body));
  }

  private Response sendUntil(long deadline, JsonObject body) throws InterruptedException {
    while (true) {
      try {
        return transport.newCall().send("/v1/once/finish", body);
      } catch (UnavailableException e) {
        if (Time.now() >= deadline) {
          throw e;
        }
        Threads.backOff(deadline);
      }
    }
  }
}
