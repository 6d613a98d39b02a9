package io.github.holdfastgo.spring;

import static org.assertj.core.api.Assertions.assertThat;

import io.github.holdfastgo.HoldfastClient;
import io.github.holdfastgo.LockOptions;
import io.github.holdfastgo.fixture.FullHeap;
import io.github.holdfastgo.testing.FakeClient;
import java.time.Duration;
import org.junit.jupiter.api.Test;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;

class OutOfMemoryTest {
  @Test
  void methodThatUsesUpTheHeapLeavesNoLockHeld() throws Exception {
    assertThat(FullHeap.run(Application.class)).contains("recovered");
  }

  static class Service {
    @Locked("'lock'")
    void locked(FullHeap heap) {
      heap.fill();
    }

    @Idempotent("'key'")
    String idempotent(FullHeap heap) {
      return heap.fill();
    }

    @ScheduledJob(value = "job", oncePer = "day")
    void job(FullHeap heap) {
      heap.fill();
    }
  }

  static final class Application {
    public static void main(String[] args) throws InterruptedException {
      var locks = new FakeClient();
      var context = new AnnotationConfigApplicationContext();
      context.registerBean(HoldfastClient.class, () -> locks);
      context.register(HoldfastAutoConfiguration.class, Service.class);
      context.refresh();
      Service service = context.getBean(Service.class);
      var wait = LockOptions.defaults().withWait(Duration.ofSeconds(15));

      FullHeap.request(service::locked);
      locks.acquire("lock", wait).close();

      FullHeap.request(service::idempotent);
      locks.acquire("once/key", wait).close();

      FullHeap.request(service::job);
      locks.acquire("job", wait).close();

      System.out.println("recovered");
    }
  }
}
