import static java.nio.charset.StandardCharsets.UTF_8;

import com.google.gson.Gson;
import com.google.gson.JsonObject;
import io.github.holdfastgo.ConflictException;
import io.github.holdfastgo.HoldfastClient;
import io.github.holdfastgo.HoldfastException;
import io.github.holdfastgo.Lease;
import io.github.holdfastgo.LockHeldException;
import io.github.holdfastgo.LockLostException;
import io.github.holdfastgo.LockOptions;
import io.github.holdfastgo.NoEffectException;
import io.github.holdfastgo.OnceOptions;
import io.github.holdfastgo.UnavailableException;
import java.io.BufferedReader;
import java.io.ByteArrayInputStream;
import java.io.InputStreamReader;
import java.io.PrintWriter;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.KeyFactory;
import java.security.KeyStore;
import java.security.cert.Certificate;
import java.security.cert.CertificateFactory;
import java.security.spec.PKCS8EncodedKeySpec;
import java.time.Duration;
import java.util.Base64;
import java.util.Collections;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import javax.net.ssl.KeyManagerFactory;
import javax.net.ssl.SSLContext;
import javax.net.ssl.TrustManagerFactory;

/** Operates the Java client. ../../README.md describes the protocol. */
public final class Driver {
  private final Gson gson = new Gson();
  private final BufferedReader in = new BufferedReader(new InputStreamReader(System.in, UTF_8));
  private final PrintWriter out = new PrintWriter(System.out, true, UTF_8);
  private HoldfastClient client;
  private Lease lease;

  private static final class WorkFailed extends Exception {}

  public static void main(String[] args) throws Exception {
    new Driver().serve();
  }

  /** Serves commands until the input or the current run ends. */
  private Object serve() throws Exception {
    for (String line; (line = in.readLine()) != null; ) {
      JsonObject command = gson.fromJson(line, JsonObject.class);
      switch (command.get("op").getAsString()) {
        case "return" -> {
          return command.get("result");
        }
        case "return_unencodable" -> {
          return Double.NaN;
        }
        case "throw" ->
            throw command.has("no_effect")
                ? new NoEffectException("declined", null)
                : new WorkFailed();
        default -> out.println(gson.toJson(reply(command)));
      }
    }
    return null;
  }

  private Map<String, ?> reply(JsonObject command) throws Exception {
    try {
      return execute(command);
    } catch (LockHeldException e) {
      return Map.of("error", "held", "holder", e.holder().orElse(""));
    } catch (LockLostException e) {
      return Map.of("error", "lost", "message", e + ", caused by " + e.getCause());
    } catch (UnavailableException e) {
      return Map.of("error", "unavailable", "message", e.toString());
    } catch (ConflictException e) {
      return Map.of("error", "conflict", "code", e.code());
    } catch (HoldfastException e) {
      return Map.of("error", "rejected", "status", e.status(), "message", e.toString());
    } catch (InterruptedException e) {
      return Map.of("error", "canceled");
    } catch (WorkFailed | NoEffectException e) {
      return Map.of("error", "thrown");
    }
  }

  private Map<String, ?> execute(JsonObject command) throws Exception {
    if (command.has("cancel_after_ms")) {
      long delay = command.get("cancel_after_ms").getAsLong();
      CompletableFuture.delayedExecutor(delay, TimeUnit.MILLISECONDS)
          .execute(Thread.currentThread()::interrupt);
    }
    switch (command.get("op").getAsString()) {
      case "open" -> client = open(command);
      case "acquire" -> {
        lease = client.acquire(command.get("name").getAsString(), lockOptions(command));
        return Map.of("token", lease.token().toString());
      }
      case "check" -> lease.check();
      case "await_loss" -> {
        var lost = new CountDownLatch(1);
        lease.onLoss(lost::countDown);
        lost.await();
      }
      case "release" -> lease.release(Duration.ZERO);
      case "once" -> {
        String key = command.get("key").getAsString();
        Object result = client.once(key, Object.class, onceOptions(command), this::work);
        return Collections.singletonMap("result", result);
      }
      case "forget" -> client.forget(command.get("key").getAsString(), onceOptions(command));
      default -> throw new IllegalArgumentException("unknown command " + command);
    }
    return Map.of();
  }

  private Object work(Lease granted) throws Exception {
    lease = granted;
    out.println(gson.toJson(Map.of("token", lease.token().toString())));
    return serve();
  }

  private HoldfastClient open(JsonObject command) throws Exception {
    var builder = HoldfastClient.builder();
    for (var field : command.entrySet()) {
      var value = field.getValue();
      switch (field.getKey()) {
        case "urls" -> builder.urls(gson.fromJson(value, String[].class));
        case "access_token" -> builder.accessToken(value.getAsString());
        case "ca_file" -> builder.sslContext(sslContext(command));
        case "timeout_ms" -> builder.timeout(Duration.ofMillis(value.getAsLong()));
        default -> {}
      }
    }
    return builder.build();
  }

  private static SSLContext sslContext(JsonObject command) throws Exception {
    var certificates = CertificateFactory.getInstance("X.509");
    var store = KeyStore.getInstance("JKS");
    var password = new char[0];
    store.load(null, null);
    var ca = new ByteArrayInputStream(readPem(command, "ca_file"));
    store.setCertificateEntry("ca", certificates.generateCertificate(ca));
    if (command.has("cert_file")) {
      var cert = new ByteArrayInputStream(readPem(command, "cert_file"));
      var key = new PKCS8EncodedKeySpec(readPem(command, "key_file"));
      Certificate[] chain = {certificates.generateCertificate(cert)};
      store.setKeyEntry("me", KeyFactory.getInstance("EC").generatePrivate(key), password, chain);
    }
    var keys = KeyManagerFactory.getInstance(KeyManagerFactory.getDefaultAlgorithm());
    keys.init(store, password);
    var trust = TrustManagerFactory.getInstance(TrustManagerFactory.getDefaultAlgorithm());
    trust.init(store);
    var context = SSLContext.getInstance("TLS");
    context.init(keys.getKeyManagers(), trust.getTrustManagers(), null);
    return context;
  }

  private static byte[] readPem(JsonObject command, String field) throws Exception {
    String pem = Files.readString(Path.of(command.get(field).getAsString()));
    return Base64.getMimeDecoder().decode(pem.replaceAll("-----.*-----", ""));
  }

  private static LockOptions lockOptions(JsonObject command) {
    var options = LockOptions.defaults();
    for (var field : command.entrySet()) {
      var value = field.getValue();
      options =
          switch (field.getKey()) {
            case "ttl_ms" -> options.withTtl(Duration.ofMillis(value.getAsLong()));
            case "wait_ms" -> options.withWait(Duration.ofMillis(value.getAsLong()));
            case "shared" -> options.withShared();
            case "limit" -> options.withLimit(value.getAsInt());
            case "label" -> options.withLabel(value.getAsString());
            case "hold_at_least_ms" ->
                options.withHoldAtLeast(Duration.ofMillis(value.getAsLong()));
            default -> options;
          };
    }
    return options;
  }

  private static OnceOptions onceOptions(JsonObject command) {
    var options = OnceOptions.defaults();
    for (var field : command.entrySet()) {
      var value = field.getValue();
      options =
          switch (field.getKey()) {
            case "ttl_ms" -> options.withTtl(Duration.ofMillis(value.getAsLong()));
            case "wait_ms" -> options.withWait(Duration.ofMillis(value.getAsLong()));
            case "prefix" -> options.withPrefix(value.getAsString());
            case "payload" -> options.withPayload(value.getAsString().getBytes(UTF_8));
            case "retention_ms" -> options.withRetention(Duration.ofMillis(value.getAsLong()));
            case "at_most_once" -> options.withAtMostOnce();
            default -> options;
          };
    }
    return options;
  }
}
