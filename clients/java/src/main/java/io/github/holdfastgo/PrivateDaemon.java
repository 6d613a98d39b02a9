package io.github.holdfastgo;

import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.concurrent.TimeUnit.MILLISECONDS;

import com.google.gson.Gson;
import java.io.IOException;
import java.lang.ProcessBuilder.Redirect;
import java.net.ConnectException;
import java.nio.file.Path;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.regex.Pattern;

/**
 * One run of {@code holdfastd --private}. The other side is cmd/holdfastd/private.go.
 *
 * <p>The daemon exits when its standard input is closed, which the system does however the JVM
 * ends. The JVM's other children do not inherit that pipe. No shutdown hook is involved, so the
 * daemon serves the application's hooks until the last has finished.
 *
 * <p>One thread starts the process, reads the responses of all requests, and cleans up.
 */
final class PrivateDaemon {
  /** How long the error of a failed start answers all requests, before another may be tried. */
  private static final long RESTART_DELAY_MILLIS = 1000;

  /** How long a client's close waits for the daemon to exit. */
  private static final long EXIT_MILLIS = 3000;

  /** How long until a stopped daemon counts as hung. It allows itself less for its last writes. */
  private static final long KILL_MILLIS = 10_000;

  /** ENOENT or EACCES. Only the message tells them from a shortage of processes or descriptors. */
  private static final Pattern NOT_INSTALLED = Pattern.compile("error(=|: )(2|13)\\b");

  /** Not a record, which Gson before 2.10 cannot decode. */
  private static final class Greeting {
    String socket;
    String error;
    boolean unavailable;
    String code;
  }

  /** The store is up, but has declined the daemon for now, as at its limit of connections. */
  static final class StartRefusedException extends ConnectException {
    private static final long serialVersionUID = 1;

    final String code; // as in UnavailableException

    StartRefusedException(String message, String code) {
      super(message);
      this.code = code;
    }
  }

  private final CompletableFuture<Process> process = new CompletableFuture<>();

  /** Fails with ConnectException if another start may succeed, and else with HoldfastException. */
  private final CompletableFuture<UnixConnections> ready = new CompletableFuture<>();

  private final CountDownLatch exited = new CountDownLatch(1);
  private volatile long restartAt; // set if the start fails

  /** Starts the daemon for a store's URL, without blocking. */
  PrivateDaemon(String store) {
    Threads.WORKERS.execute(() -> run(store));
  }

  /** Sends the request once the daemon is ready, or fails it with the error of the start. */
  void send(UnixRequest request) {
    ready.whenComplete(
        (connections, failure) -> {
          if (failure == null) {
            connections.send(request);
          } else {
            request.completeExceptionally(failure);
          }
        });
  }

  boolean failedToStart() {
    return ready.isCompletedExceptionally();
  }

  /** Reports whether the daemon can no longer be reached, or failed to start some time ago. */
  boolean needsReplacing() {
    if (!ready.isDone()) {
      return false;
    }
    return failedToStart() ? Time.now() >= restartAt : ready.join().isClosed();
  }

  /** Blocks until a daemon that did start has exited, and describes how it ended. */
  String awaitEnding() {
    int status = Threads.uninterruptibly(process.join()::waitFor);
    if (status == 0) {
      return "it was told to exit, or its socket was removed";
    }
    // This is how the JDK reports a signal.
    return status > 128
        ? "it was killed by signal " + (status - 128)
        : "it exited with status " + status;
  }

  /** Makes the daemon exit, even if it is still starting. It does not block. */
  void stop() {
    ready.thenAccept(UnixConnections::close);
    process.thenAccept(PrivateDaemon::dismiss);
  }

  /** Follows {@link #stop}, and blocks for at most {@link #EXIT_MILLIS}, despite interrupts. */
  void awaitExit() {
    long deadline = Time.now() + EXIT_MILLIS;
    Threads.uninterruptibly(() -> exited.await(Time.until(deadline), MILLISECONDS));
  }

  private void run(String store) {
    try {
      process.complete(spawn(store));
      serve(new UnixConnections(readGreeting(process.join())));
    } catch (IOException | RuntimeException | Error e) {
      endProcess(); // first, so that there is never a second daemon
      restartAt = Time.now() + RESTART_DELAY_MILLIS;
      ready.completeExceptionally(startFailure(e));
    } finally {
      exited.countDown();
    }
  }

  /** Only a failure that can pass counts as an outage, because an unlimited wait retries those. */
  private static Exception startFailure(Throwable cause) {
    if (cause instanceof StartRefusedException refusal) {
      return refusal;
    }
    // The JVM also reports a shortage of threads as one of memory.
    if (cause instanceof IOException || cause instanceof OutOfMemoryError) {
      return new ConnectException(cause.getMessage());
    }
    if (cause instanceof HoldfastException refusal) {
      return refusal;
    }
    return new HoldfastException(
        "cannot start the private daemon: " + cause + "; check the versions of holdfastd and Gson",
        cause);
  }

  private static Process spawn(String store) throws IOException {
    var command = new ProcessBuilder("holdfastd", "--private").redirectError(Redirect.INHERIT);
    command.environment().put("HOLDFASTD_STORE", store); // other users can read a command line
    try {
      return command.start();
    } catch (IOException e) {
      if (NOT_INSTALLED.matcher(e.toString()).find()) {
        throw new HoldfastException(
            "a store's URL needs Unix, and holdfastd on the PATH: install it, or pass its address");
      }
      throw e;
    }
  }

  /** Blocks until the daemon has opened its store, and returns the path of its socket. */
  private static Path readGreeting(Process child) throws IOException {
    String line = child.inputReader(UTF_8).readLine();
    if (line == null) {
      throw new IOException("holdfastd exited; check its version");
    }
    Greeting greeting = new Gson().fromJson(line, Greeting.class);
    if (greeting.unavailable && greeting.code != null) {
      throw new StartRefusedException(greeting.error, greeting.code);
    }
    if (greeting.unavailable) {
      throw new IOException(greeting.error);
    }
    if (greeting.error != null) {
      throw new HoldfastException(greeting.error);
    }
    return Path.of(greeting.socket);
  }

  /** Blocks until the daemon has been stopped or has died, and nothing is left of it. */
  private void serve(UnixConnections connections) throws IOException {
    try {
      // This needs the common pool, and so may be late. A request notices a death by itself.
      process.join().onExit().thenRun(connections::close);
      ready.complete(connections);
      connections.serve();
    } finally {
      endProcess();
      connections.removeSocket(); // a killed daemon leaves it behind
    }
  }

  /** Blocks until the process, if there is one, has exited and the JDK has reaped it. */
  private void endProcess() {
    Process child = process.getNow(null);
    if (child != null) {
      dismiss(child);
      Threads.uninterruptibly(child::waitFor);
    }
  }

  private static void dismiss(Process child) {
    try {
      child.getOutputStream().close();
    } catch (IOException e) {
      // It is killed all the same.
    }
    Threads.schedule(KILL_MILLIS, child::destroyForcibly); // does nothing if it has exited
  }
}
