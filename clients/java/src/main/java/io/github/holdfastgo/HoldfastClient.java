package io.github.holdfastgo;

import com.google.gson.Gson;
import com.google.gson.GsonBuilder;
import com.google.gson.JsonObject;
import com.google.gson.ToNumberPolicy;
import java.net.URI;
import java.time.Duration;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import java.util.stream.Stream;
import javax.net.ssl.SSLContext;

/**
 * Provides distributed locks through the HTTP API of one or more Holdfast daemons.
 *
 * <p>A client is thread-safe and should be shared. It connects on first use and needs no closing.
 * Any request may throw {@link UnavailableException}, or {@link HoldfastException} if the daemon
 * rejects it.
 */
public final class HoldfastClient {
  static final System.Logger LOG = System.getLogger(HoldfastClient.class.getPackageName());

  private final Transport transport;
  private final Gson gson;

  private HoldfastClient(Builder builder) {
    transport = new Transport(builder.urls, builder.accessToken, builder.tls, builder.timeout);
    gson = builder.gson;
  }

  /** Returns a builder whose defaults suit a daemon on this host. */
  public static Builder builder() {
    return new Builder();
  }

  /** Acquires an exclusive lock with {@link LockOptions#defaults}, waiting as long as necessary. */
  public Lease acquire(String name) throws InterruptedException {
    return acquire(name, LockOptions.defaults());
  }

  /**
   * Blocks until it obtains the named lock or the wait ends. Locks are not reentrant.
   *
   * @throws LockHeldException if the lock was still held when the wait ended
   * @throws InterruptedException if the thread is interrupted; the call leaves the queue first
   */
  public Lease acquire(String name, LockOptions options) throws InterruptedException {
    var body = new JsonObject();
    body.addProperty("name", Objects.requireNonNull(name, "name"));
    body.addProperty("limit", options.limit);
    body.addProperty("hold_at_least_ms", options.holdAtLeastMillis);
    return new Acquisition(transport, name, options).run("/v1/acquire", body).lease();
  }

  /**
   * Acquires the lock if it is free, ignoring the wait in the options. An empty result means that
   * the lock is held, never that the daemons are unavailable.
   */
  public Optional<Lease> tryAcquire(String name, LockOptions options) throws InterruptedException {
    try {
      return Optional.of(acquire(name, options.withWait(Duration.ZERO)));
    } catch (LockHeldException e) {
      return Optional.empty();
    }
  }

  /**
   * Runs work on this thread under a lock and stores its result as JSON. If the key has already
   * run, returns the stored result instead, decoded as the given type. Blocks while another caller
   * is running the key.
   *
   * @throws E if the work throws it; the run counts as interrupted, except for {@link
   *     NoEffectException}
   * @throws ConflictException if the key can be neither run nor replayed
   * @throws LockHeldException if another caller was still running the key when the wait ended
   * @throws LockLostException if another run started before the result was stored
   * @throws InterruptedException if the thread is interrupted before the work starts
   */
  public <T, E extends Exception> T once(
      String key, Class<T> type, OnceOptions options, Work<T, E> work)
      throws E, InterruptedException {
    JsonObject body = keyRequest(key, options);
    body.addProperty("retention_ms", options.retentionMillis);
    body.addProperty("at_most_once", options.atMostOnce);
    if (options.payloadHash != null) {
      body.addProperty("payload_sha256", options.payloadHash);
    }
    String name = options.prefix + "once/" + key;
    var outcome = new Acquisition(transport, name, options.lock).run("/v1/once/begin", body);
    if (outcome.lease() == null) {
      return gson.fromJson(outcome.result(), type);
    }
    return new Run(transport, gson, outcome.lease()).perform(work);
  }

  /** Erases a key's record so that it can run again. Of the options, only the prefix applies. */
  public void forget(String key, OnceOptions options) {
    transport.newCall().send("/v1/once/forget", keyRequest(key, options));
  }

  private static JsonObject keyRequest(String key, OnceOptions options) {
    var body = new JsonObject();
    body.addProperty("key", Objects.requireNonNull(key, "key"));
    body.addProperty("prefix", Objects.requireNonNull(options.prefix, "prefix"));
    return body;
  }

  /** Asks a daemon for the shortest TTL that its store accepts. */
  public Duration minTtl() {
    return Duration.ofMillis(
        transport.newCall().send("/v1/store", null).get("min_ttl_ms").getAsLong());
  }

  /** The work that {@link #once} runs. */
  @FunctionalInterface
  public interface Work<T, E extends Exception> {
    /** Does the work and returns its result, which may be null. It must not close the lease. */
    T run(Lease lease) throws E;
  }

  /** Configures a client. */
  public static final class Builder {
    private List<String> urls = List.of("http://127.0.0.1:4653");
    private String accessToken;
    private SSLContext tls;
    private long timeout = 5000;
    private Gson gson =
        new GsonBuilder()
            .serializeNulls()
            .setObjectToNumberStrategy(ToNumberPolicy.LONG_OR_DOUBLE)
            .create();

    private Builder() {}

    /** Sets the daemons, which must share a store. The default is {@code http://127.0.0.1:4653}. */
    public Builder urls(String... urls) {
      if (urls.length == 0) {
        throw new IllegalArgumentException("no daemon URL; pass at least one");
      }
      this.urls = Stream.of(urls).map(Builder::baseUrl).toList();
      return this;
    }

    private static String baseUrl(String url) {
      if (url.contains("@")) {
        throw new IllegalArgumentException("a URL must not contain credentials; use accessToken");
      }
      if (!url.matches("https?://[^?#]+") || URI.create(url).getHost() == null) {
        throw new IllegalArgumentException(
            "invalid URL " + url + "; expected http[s]://HOST[:PORT][/PATH]");
      }
      return url.replaceAll("/+$", "");
    }

    /** Sets the secret sent with every request. The default, null, sends none. */
    public Builder accessToken(String secret) {
      if (secret != null && !secret.matches("\\p{Print}+")) {
        throw new IllegalArgumentException(
            "the access token must be printable ASCII; check for a trailing newline");
      }
      accessToken = secret;
      return this;
    }

    /** Sets the trusted authorities and any client certificate. The default is the JVM's. */
    public Builder sslContext(SSLContext context) {
      tls = context;
      return this;
    }

    /** Sets the time allowed for one request, in addition to any wait. The default is 5 seconds. */
    public Builder timeout(Duration timeout) {
      this.timeout = Time.positiveMillis("timeout", timeout);
      return this;
    }

    /** Sets the codec for the results of {@link #once}, for example to add type adapters. */
    public Builder gson(Gson gson) {
      this.gson = Objects.requireNonNull(gson, "gson");
      return this;
    }

    /** Returns a client without contacting a daemon. */
    public HoldfastClient build() {
      return new HoldfastClient(this);
    }
  }
}
