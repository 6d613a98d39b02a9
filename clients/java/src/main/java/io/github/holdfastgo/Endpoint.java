package io.github.holdfastgo;

import com.google.gson.JsonObject;
import java.util.Set;
import java.util.concurrent.CompletableFuture;

/** One daemon. Its {@code toString} identifies it in errors. */
interface Endpoint {
  /** The requests that keep or end a lease, for which a connection is held in reserve. */
  Set<String> URGENT = Set.of("/v1/renew", "/v1/release", "/v1/once/finish");

  /** How soon an urgent request looks for a connection again, if it could not open one. */
  long NO_SOCKET_RETRY_MILLIS = 50;

  /** The header in which a release says that its job's run could not be recorded. */
  String WARNING_HEADER = "Holdfast-Warning";

  /**
   * A response of any status. A problem is an error that the daemon itself has described. The
   * warning is the value of {@link #WARNING_HEADER}, or empty.
   */
  record Reply(int status, boolean isProblem, String body, String warning) {}

  /**
   * Starts a POST, or a GET if the body is null, without blocking. Completing the result
   * exceptionally abandons the request.
   */
  CompletableFuture<Reply> send(String path, JsonObject body);

  /** Abandons a request from {@link #send}, and reports whether the daemon may have received it. */
  default boolean abandon(CompletableFuture<Reply> reply) {
    reply.cancel(true);
    return true;
  }

  /** Frees what a closed client no longer needs, and may block. A late release can still follow. */
  default void close() {}

  /** Keeps a private daemon running, even after {@link #close}, until {@link #release}. */
  default void retain() {}

  /** Undoes one {@link #retain}, without blocking. */
  default void release() {}
}
