package io.github.holdfastgo;

import com.google.gson.JsonObject;
import java.util.concurrent.CompletableFuture;

/** One daemon. Its {@code toString} identifies it in errors. */
interface Endpoint {
  /** A response of any status. A problem is an error that the daemon itself has described. */
  record Reply(int status, boolean isProblem, String body) {}

  /**
   * Starts a POST, or a GET if the body is null, without blocking. Completing the result
   * exceptionally abandons the request.
   */
  CompletableFuture<Reply> send(String path, JsonObject body);
}
