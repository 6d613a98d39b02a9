import io.github.holdfastgo.HoldfastClient;
import io.github.holdfastgo.JobOptions;
import io.github.holdfastgo.LockOptions;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.List;
import java.util.Scanner;
import java.util.UUID;
import java.util.concurrent.Callable;
import java.util.stream.IntStream;

/** Times each feature of the Java client. ../README.md describes its input and output. */
public class Features {
  private static final double NANOS_PER_MILLI = 1e6;

  private final HoldfastClient client;
  private long lastToken;

  private Features(String url) {
    client = HoldfastClient.builder().urls(url).build();
  }

  /** Returns a function that uses the feature once, and reports whether the result is right. */
  private Callable<Boolean> stepOf(String feature, int size, String name, String text)
      throws InterruptedException {
    lastToken = 0;
    LockOptions defaults = LockOptions.defaults();
    JobOptions schedule = JobOptions.holdAtLeast(Duration.ofSeconds(1));
    List<String> names = IntStream.range(0, size).mapToObj(i -> name + i).toList();
    if (feature.equals("replay")) {
      once(name, text);
    }
    return switch (feature) {
      case "lock" -> () -> cycle(name, defaults);
      case "shared" -> () -> cycle(name, defaults.withShared());
      case "semaphore" -> () -> cycle(name, defaults.withLimit(size + 1));
      case "set" -> () -> client.withLock(names, defaults, set -> set.leases().size() == size);
      case "once" -> () -> once(name + UUID.randomUUID(), text).equals(text);
      case "replay" -> () -> once(name, "ran again").equals(text);
      case "job" -> () -> client.runJob(name + UUID.randomUUID(), schedule, lease -> {});
      case "list" -> () -> client.listLocks(name).locks().size() == size;
      default -> throw new IllegalArgumentException("unknown feature " + feature);
    };
  }

  private boolean cycle(String name, LockOptions mode) throws InterruptedException {
    long previous = lastToken;
    lastToken = client.withLock(name, mode, lease -> lease.token());
    return lastToken > previous;
  }

  private String once(String key, String text) throws InterruptedException {
    return client.once(key, String.class, lease -> text);
  }

  public static void main(String[] args) throws Exception {
    var features = new Features(args[0]);
    System.out.println("Java " + System.getProperty("java.version"));
    var input = new Scanner(System.in, StandardCharsets.UTF_8);
    while (input.hasNextLine()) {
      String[] fields = input.nextLine().split(" ");
      long durationMillis = Long.parseLong(fields[0]);
      var step = features.stepOf(fields[1], Integer.parseInt(fields[2]), fields[3], fields[4]);
      long start = System.nanoTime();
      int count = 0;
      double elapsedMillis;
      do {
        if (!step.call()) {
          throw new IllegalStateException("wrong result");
        }
        count++;
        elapsedMillis = (System.nanoTime() - start) / NANOS_PER_MILLI;
      } while (elapsedMillis < durationMillis);
      System.out.println(elapsedMillis / count);
    }
    System.exit(0);
  }
}
