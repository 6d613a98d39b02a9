package io.github.holdfastgo;

import com.google.gson.JsonObject;
import java.util.HashMap;
import java.util.Map;
import java.util.concurrent.CompletableFuture;

/**
 * One client's way to a store, through the private daemon that all clients of the store's URL
 * share. The first request starts the daemon, and the last client to close ends it.
 */
final class PrivateEndpoint implements Endpoint {
  // Both are by the store's URL. LOCK guards them, and the mutable fields of every instance.
  private static final Map<String, Integer> OPEN_CLIENTS = new HashMap<>();
  private static final Map<String, PrivateDaemon> DAEMONS = new HashMap<>();
  private static final Object LOCK = new Object();

  private final String store;
  private boolean closed;
  private PrivateDaemon stopped; // the daemon that this client's close has ended, if any

  PrivateEndpoint(String store) {
    this.store = store;
    synchronized (LOCK) {
      OPEN_CLIENTS.merge(store, 1, Integer::sum);
    }
  }

  @Override
  public CompletableFuture<Reply> send(String path, JsonObject body) {
    var request = new UnixRequest(path, body);
    PrivateDaemon daemon = daemon();
    if (daemon == null) {
      request.completeExceptionally(new ClosedException());
    } else {
      daemon.send(request);
    }
    return request;
  }

  /**
   * Returns the store's daemon, and starts one if necessary. A closed client gets null instead,
   * because nothing would end a daemon that it started.
   */
  private PrivateDaemon daemon() {
    synchronized (LOCK) {
      PrivateDaemon daemon = DAEMONS.get(store);
      if (daemon != null && !daemon.needsReplacing()) {
        return daemon;
      }
      if (closed) {
        return null;
      }
      daemon = new PrivateDaemon(store); // leases are in the store, so any daemon can renew them
      DAEMONS.put(store, daemon);
      return daemon;
    }
  }

  @Override
  public boolean abandon(CompletableFuture<Reply> reply) {
    reply.cancel(true);
    return ((UnixRequest) reply).mayHaveBeenSent;
  }

  @Override
  public void close() {
    PrivateDaemon daemon = leave();
    if (daemon != null) {
      daemon.stop();
      daemon.awaitExit();
    }
  }

  /** Marks the client as closed. If it was the store's last, returns the daemon to end, or null. */
  private PrivateDaemon leave() {
    synchronized (LOCK) {
      if (closed) {
        return stopped;
      }
      closed = true;
      OPEN_CLIENTS.compute(store, (url, clients) -> clients == 1 ? null : clients - 1);
      PrivateDaemon daemon = DAEMONS.get(store);
      // A failed start stays on record, or a client for each call would start daemons in a loop.
      if (!OPEN_CLIENTS.containsKey(store) && daemon != null && !daemon.failedToStart()) {
        stopped = DAEMONS.remove(store);
      }
      return stopped;
    }
  }

  @Override
  public String toString() {
    return "the private daemon's "; // a path follows; the store's URL may have a password
  }
}
