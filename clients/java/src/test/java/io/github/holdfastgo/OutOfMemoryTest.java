package io.github.holdfastgo;

import static org.assertj.core.api.Assertions.assertThat;

import io.github.holdfastgo.testing.FakeClient;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.concurrent.TimeUnit;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/** A JVM survives a request that uses up its heap, and so must the client. */
class OutOfMemoryTest {
  @Test
  void clientWorksAgainAfterTheHeapWasFull(@TempDir Path directory) throws Exception {
    Path log = directory.resolve("log");
    Process jvm =
        new ProcessBuilder(
                Path.of(System.getProperty("java.home"), "bin", "java").toString(),
                "-Xmx16m",
                "-XX:+UseSerialGC",
                "-XX:-UseTLAB", // or each thread would have some memory in reserve
                "-cp",
                System.getProperty("java.class.path"),
                Application.class.getName())
            .redirectErrorStream(true)
            .redirectOutput(log.toFile())
            .start();
    try {
      jvm.waitFor(60, TimeUnit.SECONDS);
      assertThat(Files.readString(log)).contains("recovered");
    } finally {
      jvm.destroyForcibly();
    }
  }

  static final class Application {
    /** Long enough for each of the client's threads to need memory. */
    private static final long FULL_NANOS = TimeUnit.SECONDS.toNanos(2);

    private static Object[] ballast;

    public static void main(String[] args) throws InterruptedException {
      var locks = new FakeClient();
      Lease held = locks.acquire("a");

      System.nanoTime(); // linking this method needs memory
      fillHeap();
      long fullAt = System.nanoTime();
      while (System.nanoTime() - fullAt < FULL_NANOS) {
        fillHeap();
      }
      ballast = null;

      Lease next = locks.acquire("b");
      // A collection sometimes frees enough memory for the first helper's threads to go on.
      boolean wasReplaced = next.call.helper != held.call.helper;
      if (!wasReplaced || held.awaitLoss(Duration.ofSeconds(10))) {
        System.out.println("recovered");
      }
    }

    private static void fillHeap() {
      try {
        while (true) {
          ballast = new Object[] {ballast};
        }
      } catch (OutOfMemoryError e) {
        // That was the aim.
      }
    }
  }
}
