import io.github.holdfastgo.HoldfastClient;
import io.github.holdfastgo.Lease;
import java.lang.management.ManagementFactory;
import java.util.ArrayList;
import java.util.concurrent.locks.Lock;

/**
 * Has 300 virtual threads wait for one lock, and prints how many platform threads that adds. The
 * arguments are the daemon's URL and the lock name.
 */
public final class Crowd {
  private static final int WAITERS = 300;

  public static void main(String[] args) throws Exception {
    var client = HoldfastClient.builder().urls(args[0]).build();
    String name = args[1];
    Lease lease = client.acquire(name);
    int threads = platformThreads();

    Lock lock = client.getLock(name);
    Runnable lockAndUnlock =
        () -> {
          lock.lock();
          lock.unlock();
        };
    var waiters = new ArrayList<Thread>();
    for (int i = 0; i < WAITERS; i++) {
      waiters.add(Thread.startVirtualThread(lockAndUnlock));
    }
    while (client.inspect(name).waiters().size() < WAITERS) {
      Thread.sleep(100);
    }
    int added = platformThreads() - threads;

    lease.release();
    for (Thread waiter : waiters) {
      waiter.join();
    }
    System.out.println(added);
  }

  private static int platformThreads() {
    return ManagementFactory.getThreadMXBean().getThreadCount();
  }
}
