package io.github.holdfastgo;

import io.github.holdfastgo.LockEvent.Type;
import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.List;

/**
 * Reports the events of one wait and of the hold that follows it. Its methods run the application's
 * listeners, so their callers must not have a monitor.
 */
final class EventReporter {
  private final List<LockListener> listeners; // fixed, so that each sees all of the events or none
  private final System.Logger log;
  private final String name;
  private final long waitStart;

  // Guarded by this.
  private long token;
  private long holdStart;
  private boolean grantReported;
  private Type end; // null while the lock is held
  private Throwable endError;

  /** Takes the {@link System#nanoTime} at which the wait began. */
  EventReporter(Session session, String name, long waitStart) {
    this.waitStart = waitStart;
    listeners = session.listeners();
    log = session.log;
    this.name = name;
  }

  void waiting() {
    emit(Type.WAITING, 0, 0, null);
  }

  void failed(Throwable error) {
    emit(Type.FAILED, 0, System.nanoTime() - waitStart, error);
  }

  void replayed() {
    emit(Type.REPLAYED, 0, System.nanoTime() - waitStart, null);
  }

  void acquired(long token) {
    long now = System.nanoTime();
    emit(Type.ACQUIRED, token, now - waitStart, null);
    synchronized (this) {
      this.token = token;
      holdStart = now;
      grantReported = true;
      if (end == null) {
        return;
      }
    }
    emitEnd();
  }

  /** Reports the end of the hold. Only the first call counts. The error may be null. */
  void ended(Type type, Throwable error) {
    synchronized (this) {
      if (end != null) {
        return;
      }
      end = type;
      endError = error;
      if (!grantReported) {
        return; // another thread has noticed a loss very early, and acquired will report it
      }
    }
    emitEnd();
  }

  /** Needs no monitor, because the fields no longer change. */
  private void emitEnd() {
    emit(end, token, System.nanoTime() - holdStart, endError);
  }

  private void emit(Type type, long token, long nanos, Throwable error) {
    if (listeners.isEmpty()) {
      return;
    }
    var event = new LockEvent(type, name, token, Duration.ofNanos(nanos), error);
    for (LockListener listener : listeners) {
      try {
        listener.onEvent(event);
      } catch (Throwable e) { // even an Error, or the caller would never get its lease to release
        log.log(Level.WARNING, "the event listener failed for lock " + name, e);
      }
    }
  }
}
