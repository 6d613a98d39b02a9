package io.github.holdfastgo;

import com.google.gson.JsonElement;
import com.google.gson.JsonObject;
import java.lang.System.Logger.Level;
import java.net.InetAddress;
import java.net.UnknownHostException;
import java.util.UUID;

/** One wait for a lock: a series of requests with the same request ID, and their cleanup. */
final class Acquisition {
  /** Limits each request, so that proxies do not time out and a hung daemon is noticed. */
  private static final long MAX_POLL_MILLIS = 10_000;

  /** The delay before a failed cleanup is retried doubles from the first of these to the last. */
  private static final long FIRST_RETRY_MILLIS = 1000;

  private static final long LAST_RETRY_MILLIS = 32_000;

  private static final String DEFAULT_LABEL = hostName() + ":" + ProcessHandle.current().pid();

  /** Either a lease or, for an idempotency key that has already run, the stored result. */
  record Outcome(Lease lease, JsonElement result) {}

  private final Transport transport;
  private final Transport.Call call;
  private final String name;
  private final LockOptions options;
  private final String requestId = UUID.randomUUID().toString();
  private final long waitUntil;
  private boolean queued; // a completed request may have left a queue entry or a grant
  private boolean first = true;

  Acquisition(Transport transport, String name, LockOptions options) {
    this.transport = transport;
    this.call = transport.newCall();
    this.name = name;
    this.options = options;
    this.waitUntil = Time.now() + options.waitMillis;
  }

  static String labelOf(LockOptions options) {
    return options.label == null ? DEFAULT_LABEL : options.label;
  }

  private static String hostName() {
    try {
      return InetAddress.getLocalHost().getHostName();
    } catch (UnknownHostException e) {
      return "unknown";
    }
  }

  /** Adds the options to the body, and sends it until it succeeds or the wait ends. */
  Outcome run(String path, JsonObject body) throws InterruptedException {
    if (Thread.interrupted()) {
      throw new InterruptedException();
    }
    body.addProperty("request_id", requestId);
    body.addProperty("ttl_ms", options.ttlMillis);
    body.addProperty("label", labelOf(options));
    boolean granted = false;
    try {
      Outcome outcome = poll(path, body);
      granted = outcome.lease() != null;
      return outcome;
    } catch (HoldfastException e) {
      queued |= e instanceof ConflictException || e.status() == 500;
      throw e;
    } finally {
      if (!granted && (queued || call.isUncertain())) {
        release(call, call.isUncertain(), FIRST_RETRY_MILLIS);
      }
    }
  }

  private Outcome poll(String path, JsonObject body) throws InterruptedException {
    boolean warned = false;
    while (true) {
      try {
        return call.withFailover(() -> attempt(path, body));
      } catch (LockHeldException e) {
        queued |= options.waitMillis > 0;
        if (Time.now() >= waitUntil) {
          throw e;
        }
      } catch (UnavailableException e) {
        // No host can run a scheduled job during a pause, so giving up would skip the run.
        boolean scheduled = options.waitMillis == 0 && options.holdAtLeastMillis > 0;
        long until = scheduled && e.isPaused() ? Time.now() + MAX_POLL_MILLIS : waitUntil;
        if (Time.now() >= until) {
          throw e;
        }
        if (!warned) { // otherwise a wrong URL would look like a held lock
          HoldfastClient.LOG.log(Level.WARNING, "lock {0} is unavailable, retrying: {1}", name, e);
          warned = true;
        }
        Threads.backOff(until);
      }
    }
  }

  private Outcome attempt(String path, JsonObject body) throws InterruptedException {
    // A free lock costs the daemon less if the request does not wait.
    long wait = first ? 0 : Math.min(Time.until(waitUntil), MAX_POLL_MILLIS);
    first = false;
    body.addProperty("wait_ms", wait);
    if (call.isUncertain()) {
      body.addProperty("unanswered", true);
    }
    Response response = call.attempt(path, body, wait + transport.timeout);
    if (body.has("key")) {
      if (response.get("state").getAsString().equals("done")) {
        return new Outcome(null, response.get("result"));
      }
      response =
          new Response(
              response.get("lease").getAsJsonObject(), response.sent(), response.received());
    }
    if (Time.now() >= response.deadline()) {
      throw new UnavailableException(
          "the grant of " + name + " expired in transit; use a longer TTL", 0, null);
    }
    return new Outcome(Lease.start(transport, response, options), null);
  }

  /** Releases by request ID. If no daemon is available, it retries in the background. */
  private void release(Transport.Call via, boolean unanswered, long retryDelay) {
    var body = new JsonObject();
    body.addProperty("name", name);
    body.addProperty("limit", options.limit);
    body.addProperty("request_id", requestId);
    body.addProperty("unanswered", unanswered);
    try {
      via.send("/v1/release", body);
    } catch (HoldfastException e) {
      if (e instanceof UnavailableException && unanswered && retryDelay <= LAST_RETRY_MILLIS) {
        Threads.schedule(retryDelay, () -> release(transport.newCall(), true, 2 * retryDelay));
      }
      HoldfastClient.LOG.log(Level.DEBUG, "could not release the request for " + name, e);
    }
  }
}
