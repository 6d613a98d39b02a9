import io.github.holdfastgo.Lease;
import io.github.holdfastgo.LockOptions;
import io.github.holdfastgo.testing.FakeClient;
import java.time.Duration;

class Smoke {
  public static void main(String[] args) throws Exception {
    var options = LockOptions.defaults().withTtl(Duration.ofSeconds(Long.parseLong(args[0])));
    try (var locks = new FakeClient();
        Lease lease = locks.acquire("smoke", options)) {
      System.out.println("locked");
      System.in.read();
      lease.check();
    }
    System.out.println("closed");
    System.in.readAllBytes();
  }
}
