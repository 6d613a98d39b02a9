package io.github.holdfastgo;

import com.google.gson.JsonObject;
import java.net.ConnectException;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.time.Duration;
import java.util.List;
import java.util.Set;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import javax.net.ssl.SSLContext;

/** Sends requests to one of several daemons, and moves to the next when that one fails. */
final class Transport {
  /** Applies even to one URL, which may be a load balancer that picks another daemon next time. */
  private static final int MIN_ATTEMPTS = 3;

  private static final Set<Integer> NOT_PROCESSED = Set.of(408, 421, 429);

  /** The milliseconds allowed for one request, in addition to any wait. */
  final long timeout;

  private final List<String> urls;
  private final String accessToken;
  private final HttpClient http;
  private volatile int preferred; // the index of the URL that new calls try first

  Transport(List<String> urls, String accessToken, SSLContext tls, long timeout) {
    this.urls = urls;
    this.accessToken = accessToken;
    this.timeout = timeout;
    // With HTTP/2, waiters could use up a connection's streams and block renewals.
    var builder =
        HttpClient.newBuilder()
            .version(HttpClient.Version.HTTP_1_1)
            .proxy(HttpClient.Builder.NO_PROXY)
            .connectTimeout(Duration.ofMillis(timeout));
    http = (tls == null ? builder : builder.sslContext(tls)).build();
  }

  Call newCall() {
    return new Call();
  }

  /** A series of related requests, which stay on one daemon until it fails. Not thread-safe. */
  final class Call {
    private int index = preferred;
    private boolean uncertain;

    /** Reports whether a request may have taken effect without a response that says so. */
    boolean isUncertain() {
      return uncertain;
    }

    /** Sends a request with failover and the default timeout, even if the thread is interrupted. */
    Response send(String path, JsonObject body) {
      return Threads.uninterruptibly(() -> withFailover(() -> attempt(path, body, timeout)));
    }

    /** Repeats an attempt while it throws UnavailableException, at least once for each daemon. */
    <T> T withFailover(Threads.Blocking<T> attempt) throws InterruptedException {
      long start = Time.now();
      for (int attempts = 1; ; attempts++) {
        try {
          return attempt.call();
        } catch (UnavailableException e) {
          uncertain |=
              !NOT_PROCESSED.contains(e.status()) && !(e.getCause() instanceof ConnectException);
          index = (index + 1) % urls.size();
          preferred = index;
          boolean slow = Time.now() - start >= timeout;
          if (attempts >= urls.size() && (attempts >= MIN_ATTEMPTS || slow)) {
            throw e;
          }
        }
      }
    }

    /** Sends one POST, or a GET if the body is null, and waits up to limit milliseconds. */
    Response attempt(String path, JsonObject body, long limit) throws InterruptedException {
      HttpRequest request = newRequest(path, body);
      long sent = Time.now();
      // HttpRequest.timeout does not cover the response body, and sendAsync completes on the
      // common pool, which the application may have saturated.
      var exchange =
          Threads.WORKERS.submit(() -> http.send(request, HttpResponse.BodyHandlers.ofString()));
      try {
        return Response.decode(exchange.get(limit, TimeUnit.MILLISECONDS), sent);
      } catch (ExecutionException e) {
        throw new UnavailableException(request.uri() + ": " + e.getCause(), 0, e.getCause());
      } catch (TimeoutException e) {
        throw new UnavailableException(request.uri() + ": no response in " + limit + " ms", 0, e);
      } catch (InterruptedException e) {
        uncertain = true;
        throw e;
      } finally {
        exchange.cancel(true); // closes the connection if the request is still in flight
      }
    }

    private HttpRequest newRequest(String path, JsonObject body) {
      var request = HttpRequest.newBuilder(URI.create(urls.get(index) + path));
      if (accessToken != null) {
        request.header("Authorization", "Bearer " + accessToken);
      }
      if (body != null) {
        request.header("Content-Type", "application/json");
        request.POST(HttpRequest.BodyPublishers.ofString(body.toString()));
      }
      return request.build();
    }
  }
}
