package io.github.holdfastgo;

import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.concurrent.TimeUnit.MILLISECONDS;

import com.google.gson.JsonParseException;
import io.github.holdfastgo.Protocol.Failure;
import io.github.holdfastgo.Protocol.Message;
import java.io.BufferedReader;
import java.io.EOFException;
import java.io.File;
import java.io.FileInputStream;
import java.io.FilterInputStream;
import java.io.IOException;
import java.io.InputStream;
import java.io.InputStreamReader;
import java.io.UncheckedIOException;
import java.io.Writer;
import java.lang.System.Logger.Level;
import java.util.ArrayList;
import java.util.Collections;
import java.util.IdentityHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.WeakHashMap;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Executor;
import java.util.concurrent.LinkedTransferQueue;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.atomic.AtomicReference;
import java.util.regex.Pattern;

/**
 * One run of the helper process, {@code holdfast --stdio}, which waits for locks, renews them and
 * talks to the store for all clients in this JVM.
 *
 * <p>Three daemon threads serve it: one reads, one writes, and one watches the time. None of them
 * runs the application's code. The application's threads only add lines to a queue without a lock,
 * so an interrupt cannot tear a line, and a starved virtual thread cannot delay the heartbeat.
 *
 * <p>The process exits at the end of its input: after the last client is closed, or however the JVM
 * ends. No shutdown hook is involved, so it serves the application's hooks until the last is done.
 */
final class Helper {
  private static final long HEARTBEAT_MILLIS = 500;
  private static final long MAX_SILENCE_MILLIS = 10_000;
  private static final long MAX_START_MILLIS = 60_000;

  /** How long the reader gets after a pause of the JVM, to find the renewals in the pipe. */
  private static final long CATCH_UP_MILLIS = 250;

  /** Matches how the JDK reports EAGAIN, ENOMEM, ENFILE and EMFILE, which may pass. */
  private static final Pattern TEMPORARY_ERROR = Pattern.compile("error(=|: )(11|12|23|24)\\b");

  /** The exit status of a Go program that cannot get a thread or memory, which may pass too. */
  private static final int GO_RUNTIME_FAILURE = 2;

  /** The JDK needs up to five pipes to start a process. */
  private static final int SPARE_DESCRIPTORS = 10;

  private static final int HEADROOM_BYTES = 1 << 18;
  private static final long HEADROOM_RETRY_MILLIS = 100;

  private static final String END_OF_INPUT = "";
  private static final AtomicLong NEXT_CALL_ID = new AtomicLong(1);
  private static volatile Helper current; // changed only under the monitor of the class

  private final Program program;

  /**
   * The clients to log to. The keys are weak, because an application may never close its clients.
   */
  private final Set<Session> clients = Collections.newSetFromMap(new WeakHashMap<>());

  private long openClients; // this and clients are guarded by the monitor of the class
  private final Map<Long, Call> calls = new ConcurrentHashMap<>(); // those that are not done
  private final Executor strayWarnings = Threads.newSerialExecutor();
  private final BlockingQueue<String> unsent = new LinkedTransferQueue<>();
  private final AtomicLong silenceMillis = new AtomicLong();
  private final AtomicReference<Failure> failure = new AtomicReference<>(); // set when it is gone
  private final CountDownLatch exited = new CountDownLatch(1);
  private volatile Process process;
  private volatile boolean ready; // its first line has arrived
  private volatile OutOfMemoryError starvation; // null unless abort has had to wait for memory
  private volatile long starvedMillis; // for how long it has waited

  private Helper(Program program) {
    this.program = program;
    startThread("holdfast-reader", this::run);
  }

  /**
   * Adds a client to the running helper, or to a new one. It does not block, and a failure to start
   * fails the calls later.
   */
  static synchronized Helper addClient(Session session, Program program) {
    if (current == null) {
      current = new Helper(program);
    }
    if (current.clients.add(session)) {
      current.openClients++;
    }
    return current;
  }

  /** Removes a client. If that is the last, it blocks until the process has exited. */
  void removeClient(Session session) {
    synchronized (Helper.class) {
      clients.remove(session);
      openClients--;
      if (openClients > 0) {
        return;
      }
      retire();
    }
    Threads.await(exited, Time.FOREVER);
  }

  /** Reports whether the helper takes further calls. */
  boolean isRunning() {
    return current == this;
  }

  /**
   * Sends a request that the application made at the given reading of Time.now, and returns its
   * calls. Only "lock_all" has more than one. Does not block.
   */
  List<Call> start(Session session, Message request, long madeAt, int count) {
    long firstId = NEXT_CALL_ID.getAndAdd(count);
    // This comes first, so that a failure to encode the request leaves no call open.
    String line =
        Protocol.toLine(
            request.with("client", session.number).with("id", firstId).with("now_ms", madeAt));
    var started = new ArrayList<Call>(count);
    for (int i = 0; i < count; i++) {
      var call = new Call(this, session, firstId + i, request);
      calls.put(call.id, call);
      started.add(call);
    }
    unsent.add(line);
    if (failure.get() != null) { // stop may have missed these
      started.forEach(call -> fail(call, failure.get()));
    }
    return started;
  }

  /** Returns a client's calls that are not done. */
  List<Call> callsOf(Session session) {
    return calls.values().stream().filter(call -> call.session == session).toList();
  }

  /** Sends a message. Does not block. */
  void send(Message message) {
    unsent.add(Protocol.toLine(message));
  }

  /** Ends a call on the helper's behalf, unless it is done. */
  void fail(Call call, Failure reason) {
    Message done = Message.EMPTY.with("event", "done").with("error", reason.details().fields());
    dispatch(done.with("id", call.id));
  }

  /**
   * Throws OutOfMemoryError if the calls have been unable to end for longer than the given time,
   * because the heap is full. The caller may be the one that has the memory, and would wait
   * forever.
   */
  void checkMemory(long toleranceMillis) {
    if (starvedMillis > toleranceMillis) {
      throw starvation;
    }
  }

  /** Starts the process, and reads from it until it is gone. */
  private void run() {
    try {
      startThread("holdfast-watchdog", this::watch);
      checkSpareDescriptors();
      process = program.start();
      read();
      onExit(Threads.uninterruptibly(process::waitFor));
    } catch (JsonParseException | IllegalStateException e) {
      stop(wrongProgram("wrote a line that is not JSON"));
    } catch (IOException e) {
      if (process == null && !TEMPORARY_ERROR.matcher(e.toString()).find()) {
        stop(Failure.of("other", e.getMessage())); // which has the remedy
      } else {
        onDeath("has failed: " + e);
      }
    } finally {
      kill();
      exited.countDown();
    }
  }

  private void startThread(String name, Runnable task) {
    Threads.start(
        name,
        () -> {
          try {
            task.run();
          } catch (RuntimeException | Error e) {
            abort(e);
          }
        });
  }

  /**
   * Gives up the process because one of its threads has failed. If the heap is full, this waits for
   * the JVM to recover, because nothing else would end the calls or start another helper.
   */
  private void abort(Throwable cause) {
    for (long waited = 0; ; waited += HEADROOM_RETRY_MILLIS) {
      try {
        onDeath("has failed: " + cause);
        kill();
        exited.countDown();
        return;
      } catch (OutOfMemoryError e) {
        starvation = e;
        starvedMillis = waited;
        try {
          Thread.sleep(HEADROOM_RETRY_MILLIS);
        } catch (InterruptedException | OutOfMemoryError _) {
          // The delay only spares the garbage collector.
        }
      }
    }
  }

  /**
   * Throws unless there are enough descriptors to start a process. If JDK 25.0.3 runs out of them
   * while it creates the pipes, it closes descriptor 0, which by the second time may be any
   * connection.
   */
  private static void checkSpareDescriptors() throws IOException {
    var device = new File("/dev/null");
    var opened = new ArrayList<InputStream>();
    try {
      while (opened.size() < SPARE_DESCRIPTORS && device.canRead()) {
        opened.add(new FileInputStream(device));
      }
    } catch (IOException e) {
      throw new UncheckedIOException("this process is out of file descriptors", e);
    } finally {
      for (InputStream stream : opened) {
        stream.close();
      }
    }
  }

  private void read() throws IOException {
    InputStream bytes =
        new FilterInputStream(process.getInputStream()) {
          @Override
          public int read(byte[] buffer, int offset, int length) throws IOException {
            int count = super.read(buffer, offset, length);
            if (count < 0) {
              throw new EOFException(); // or readLine would return a line that was cut short
            }
            silenceMillis.set(0); // even a part of a line is a sign of life
            return count;
          }
        };
    try (var lines = new BufferedReader(new InputStreamReader(bytes, UTF_8))) {
      while (true) {
        Message message = Protocol.parse(lines.readLine());
        if (!ready) {
          ready = true;
          startThread("holdfast-writer", this::write);
        }
        dispatch(message);
      }
    } catch (EOFException e) {
      // The helper has exited, and its status says why.
    }
  }

  private void dispatch(Message message) {
    String event = message.text("event");
    if (event.equals("log")) {
      log(message.number("client"), message.text("message"));
      return;
    }
    long id = message.number("id");
    Call call = event.equals("done") ? calls.remove(id) : calls.get(id);
    if (call != null) {
      call.receive(message);
    }
  }

  private void log(long client, String message) {
    for (Session session : clients()) {
      if (session.number == client) {
        session.warnLater(message);
        return;
      }
    }
    // That client has been collected, but others may share the connections that this is about.
    strayWarnings.execute(() -> Session.DEFAULT_LOGGER.log(Level.WARNING, message));
  }

  /** Writes the queued lines and the heartbeat, and closes the helper's input after the last. */
  private void write() {
    try (Writer out = process.outputWriter(UTF_8)) {
      // The helper computes the first deadlines from this reading of the clock.
      ping(out);
      long nextPing = Time.now() + HEARTBEAT_MILLIS;
      // If the heap never recovers, the end of the input lets the locks expire.
      while (starvation == null) {
        String line = unsent.poll();
        if (line == null) {
          out.flush(); // the lines that were queued together share a write
          long timeout = Time.until(nextPing);
          line = Threads.uninterruptibly(() -> unsent.poll(timeout, MILLISECONDS));
        }
        if (END_OF_INPUT.equals(line)) {
          return;
        }
        if (line != null) {
          out.append(line).append('\n');
        }
        if (Time.now() >= nextPing) {
          nextPing = Time.now() + HEARTBEAT_MILLIS;
          if (!calls.isEmpty()) {
            ping(out);
          }
        }
      }
    } catch (IOException e) {
      // The helper has died, which the reader reports.
    }
  }

  private static void ping(Writer out) throws IOException {
    out.append("{\"op\":\"ping\",\"now_ms\":").append(Long.toString(Time.now())).append("}\n");
    out.flush();
  }

  /** Sends deferred ends, and enforces the leases' deadlines and the limit on silence. */
  private void watch() {
    long nextTick = Time.now() + HEARTBEAT_MILLIS;
    long wakeAt = nextTick;
    while (!Threads.await(exited, wakeAt)) {
      long time = Time.now();
      boolean wasPaused = time - wakeAt > CATCH_UP_MILLIS;
      if (wasPaused) {
        Threads.await(exited, time + CATCH_UP_MILLIS);
      }
      long nextDeadline = Time.FOREVER;
      for (Call call : calls.values()) {
        call.sendDeferredEnd();
        if (call.lease != null && call.lease.isLiveAt(time)) {
          nextDeadline = Math.min(nextDeadline, call.deadline);
        }
      }
      if (time >= nextTick) {
        nextTick = Time.now() + HEARTBEAT_MILLIS;
        tick(time);
      }
      wakeAt = Math.min(nextTick, nextDeadline);
    }
  }

  private void tick(long time) {
    if (calls.isEmpty()) {
      return;
    }
    // Counting ticks, unlike reading the clock, does not blame the helper for a pause of the JVM.
    long limit = ready ? MAX_SILENCE_MILLIS : MAX_START_MILLIS;
    if (silenceMillis.addAndGet(HEARTBEAT_MILLIS) <= limit) {
      return;
    }
    // The helper may yet recover, so it is killed only if no call has anything to lose.
    String message = "the helper process has not responded for " + limit / 1000 + " seconds";
    Failure silence = Failure.ofHelper("silent", message);
    if (calls.values().stream().anyMatch(call -> call.hasValidLease(time))) {
      calls.values().forEach(call -> call.failUnlessHolding(silence, time));
      return;
    }
    stop(silence);
    kill();
    warn(message + ", and was killed");
  }

  private void onExit(int status) {
    // That is how the JDK reports a signal on Unix.
    int signal = status - 128;
    if (signal > 0 && signal < 128) {
      onDeath("was killed by signal " + signal);
    } else if (ready || status == GO_RUNTIME_FAILURE) {
      onDeath("exited with status " + status);
    } else {
      stop(wrongProgram("exited with status " + status + " before it was ready"));
    }
  }

  private void onDeath(String how) {
    boolean wasExpected = !isRunning();
    String message = "the helper process " + how;
    stop(Failure.ofHelper("died", message));
    if (!wasExpected) {
      warn(message);
    }
  }

  private Failure wrongProgram(String problem) {
    String remedy =
        "restart the application if its packages have changed since it started, or else install"
            + " the client and the program holdfast from the same release";
    return Failure.of("other", program + " " + problem + "; " + remedy);
  }

  /**
   * Warns each logger once. Thousands of clients may share one, and each warning takes a thread.
   */
  private void warn(String message) {
    Set<System.Logger> warned = Collections.newSetFromMap(new IdentityHashMap<>());
    for (Session session : clients()) {
      if (warned.add(session.logger)) {
        session.warnLater(message);
      }
    }
  }

  private List<Session> clients() {
    synchronized (Helper.class) {
      return new ArrayList<>(clients);
    }
  }

  /** Makes the helper exit, and the next call start another. */
  private void retire() {
    synchronized (Helper.class) {
      if (current == this) {
        current = null;
        unsent.add(END_OF_INPUT);
      }
    }
  }

  /** Fails the open calls, and any later ones. Only the first reason counts. */
  private void stop(Failure reason) {
    checkHeadroom();
    retire();
    failure.compareAndSet(null, reason);
    calls.values().forEach(call -> fail(call, failure.get()));
  }

  /**
   * Throws OutOfMemoryError if the heap is nearly full, so that {@link #abort} tries again later.
   * Running out of memory halfway through a call's "done" would leave its lease unaware of the
   * loss.
   */
  private static void checkHeadroom() {
    byte[] _ = new byte[HEADROOM_BYTES];
  }

  private void kill() {
    if (process != null) {
      process.toHandle().destroyForcibly(); // Process's own method would wait for a blocked writer
    }
  }
}
