package io.github.holdfastgo;

import com.google.gson.JsonObject;
import java.lang.System.Logger.Level;
import java.util.HashMap;
import java.util.Map;
import java.util.concurrent.CompletableFuture;

/**
 * One client's way to a store, through the private daemon that all clients of the store's URL
 * share. The first request starts the daemon. It ends with its last user, which is an open client
 * or a run that has yet to report its outcome.
 */
final class PrivateEndpoint implements Endpoint {
  /** Keeps a daemon that crashes again and again from flooding the log. */
  private static final long WARNING_INTERVAL_MILLIS = 60_000;

  // Both are by the store's URL. LOCK guards them, and the mutable fields of every instance.
  private static final Map<String, Integer> USERS = new HashMap<>();
  private static final Map<String, PrivateDaemon> DAEMONS = new HashMap<>();
  private static final Object LOCK = new Object();

  private final String store;
  private final System.Logger log;
  private long nextWarningAt = Long.MIN_VALUE;
  private boolean closed;
  private PrivateDaemon stopped; // the daemon that this client's close has ended, if any

  PrivateEndpoint(String store, System.Logger log) {
    this.store = store;
    this.log = log;
    retain(); // until the client is closed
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
      // The callers have already been given the error of a failed start.
      if (daemon != null && !daemon.failedToStart()) {
        warnOfReplacement(daemon);
      }
      daemon = new PrivateDaemon(store); // leases are in the store, so any daemon can renew them
      DAEMONS.put(store, daemon);
      return daemon;
    }
  }

  /** Logs in the background, because the old daemon may still be exiting. */
  private void warnOfReplacement(PrivateDaemon old) {
    if (Time.now() < nextWarningAt) {
      return;
    }
    nextWarningAt = Time.now() + WARNING_INTERVAL_MILLIS;
    Threads.WORKERS.execute(
        () -> log.log(Level.WARNING, "replacing the private daemon: " + old.awaitEnding()));
  }

  @Override
  public boolean abandon(CompletableFuture<Reply> reply) {
    reply.cancel(true);
    return ((UnixRequest) reply).mayHaveBeenSent;
  }

  @Override
  public void close() {
    PrivateDaemon daemon;
    synchronized (LOCK) {
      if (!closed) {
        closed = true;
        stopped = removeUser();
      }
      daemon = stopped;
    }
    if (daemon != null) {
      daemon.stop();
      daemon.awaitExit();
    }
  }

  @Override
  public void retain() {
    synchronized (LOCK) {
      USERS.merge(store, 1, Integer::sum);
    }
  }

  @Override
  public void release() {
    PrivateDaemon daemon = removeUser();
    if (daemon != null) {
      daemon.stop();
    }
  }

  /** Returns the daemon to end if this was the store's last user, and otherwise null. */
  private PrivateDaemon removeUser() {
    synchronized (LOCK) {
      USERS.compute(store, (url, users) -> users == 1 ? null : users - 1);
      PrivateDaemon daemon = DAEMONS.get(store);
      // A failed start stays on record, or a client for each call would start daemons in a loop.
      if (USERS.containsKey(store) || daemon == null || daemon.failedToStart()) {
        return null;
      }
      return DAEMONS.remove(store);
    }
  }

  @Override
  public String toString() {
    return "the private daemon's "; // a path follows; the store's URL may have a password
  }
}
