import io.github.holdfastgo.HoldfastClient;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Scanner;
import java.util.concurrent.Callable;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import org.redisson.Redisson;
import org.redisson.api.RLock;
import org.redisson.config.Config;

/** The Java application of the benchmarks. ../README.md describes its input and output. */
public class App {
  private static final long NANOS_PER_MILLI = 1_000_000;

  private interface Library {
    AutoCloseable acquire(String name) throws InterruptedException;
  }

  private record Tally(long grants, long longestWaitNanos) {}

  private record Caller(Library library, String name, long endNanos, long workMillis)
      implements Callable<Tally> {
    @Override
    public Tally call() throws Exception {
      long grants = 0;
      long longestWait = 0;
      while (System.nanoTime() < endNanos) {
        long requested = System.nanoTime();
        try (AutoCloseable held = library.acquire(name)) {
          long now = System.nanoTime();
          if (now < endNanos) {
            grants++;
          }
          longestWait = Math.max(longestWait, Math.min(now, endNanos) - requested);
          work();
        }
        work();
      }
      return new Tally(grants, longestWait);
    }

    private void work() throws InterruptedException {
      if (workMillis > 0) {
        Thread.sleep(workMillis);
      }
    }
  }

  private static Library open(String library, String url) {
    if (library.equals("holdfast")) {
      var client = HoldfastClient.builder().urls(url).build();
      return name ->
          name.contains(",") ? client.acquireAll(List.of(name.split(","))) : client.acquire(name);
    }
    var config = new Config();
    config.useSingleServer().setAddress(url);
    var redisson = Redisson.create(config);
    return name -> {
      RLock lock;
      if (name.contains(",")) {
        lock =
            redisson.getMultiLock(
                Arrays.stream(name.split(",")).map(redisson::getLock).toArray(RLock[]::new));
      } else if (library.equals("redisson-fair")) {
        lock = redisson.getFairLock(name);
      } else {
        lock = redisson.getLock(name);
      }
      lock.lock();
      return lock::unlock;
    };
  }

  public static void main(String[] args) throws Exception {
    Library library = open(args[0], args[1]);
    var threads = Executors.newCachedThreadPool();
    System.out.println("Java " + System.getProperty("java.version"));
    var input = new Scanner(System.in);
    while (input.hasNextLine()) {
      String[] fields = input.nextLine().split(" ");
      long end = System.nanoTime() + Long.parseLong(fields[0]) * NANOS_PER_MILLI;
      var callers = new ArrayList<Caller>();
      for (String name : Arrays.copyOfRange(fields, 2, fields.length)) {
        callers.add(new Caller(library, name, end, Long.parseLong(fields[1])));
      }
      long grants = 0;
      long longestWait = 0;
      for (Future<Tally> tally : threads.invokeAll(callers)) {
        grants += tally.get().grants();
        longestWait = Math.max(longestWait, tally.get().longestWaitNanos());
      }
      System.out.println(grants + " " + (double) longestWait / NANOS_PER_MILLI);
    }
    System.exit(0);
  }
}
