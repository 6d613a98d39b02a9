import io.github.holdfastgo.HoldfastClient;
import io.github.holdfastgo.Lease;
import io.github.holdfastgo.LockOptions;
import java.time.Duration;
import java.util.concurrent.FutureTask;

/**
 * Holds a lock on a virtual thread that occupies the only carrier for three TTLs, while others are
 * in the middle of their calls. It fails if the lock is lost. The arguments are the daemon's URL
 * and the lock name.
 */
public final class Starvation {
  private static final Duration TTL = Duration.ofSeconds(2);

  public static void main(String[] args) throws Exception {
    var client = HoldfastClient.builder().urls(args[0]).build();
    for (int i = 0; i < 50; i++) {
      String name = args[1] + "/" + i;
      Thread.startVirtualThread(
          new FutureTask<Void>(() -> {
            while (true) {
              client.acquire(name).release();
            }
          }));
    }

    var holder =
        new FutureTask<Void>(() -> {
          try (Lease lease = client.acquire(args[1], LockOptions.defaults().withTtl(TTL))) {
            long end = System.nanoTime() + 3 * TTL.toNanos();
            while (System.nanoTime() < end) {
              lease.check();
            }
          }
          return null;
        });
    Thread.startVirtualThread(holder);
    holder.get();
  }
}
