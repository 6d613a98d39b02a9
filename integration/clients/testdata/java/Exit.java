import io.github.holdfastgo.HoldfastClient;
import io.github.holdfastgo.Lease;
import io.github.holdfastgo.LockOptions;
import java.time.Duration;
import java.util.concurrent.CompletableFuture;

/** Exits while it holds a lock. The arguments are the daemon's URL, the lock name and the way. */
public final class Exit {
  public static void main(String[] args) throws Exception {
    var client = HoldfastClient.builder().urls(args[0]).build();
    Lease lease = client.acquire(args[1], LockOptions.defaults().withTtl(Duration.ofMinutes(10)));
    Runnable exit = () -> System.exit(0);
    Runnable work = () -> new CompletableFuture<Void>().join();
    switch (args[2]) {
      case "HolderCallsExit" -> exit.run();
      case "HolderIsWorking" -> {
        new Thread(exit).start(); // as a signal does
        work.run();
      }
      case "AnotherThreadIsWorking" -> {
        new Thread(work).start();
        exit.run();
      }
      case "Disowned" -> lease.disown();
      default -> throw new IllegalArgumentException(args[2]);
    }
  }
}
