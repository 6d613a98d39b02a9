package io.github.holdfastgo.spring;

import io.github.holdfastgo.DeadlockException;
import io.github.holdfastgo.LockEvent;
import io.github.holdfastgo.LockHeldException;
import io.github.holdfastgo.LockListener;
import io.github.holdfastgo.UnavailableException;
import io.micrometer.core.instrument.Counter;
import io.micrometer.core.instrument.Gauge;
import io.micrometer.core.instrument.Meter.MeterProvider;
import io.micrometer.core.instrument.MeterRegistry;
import io.micrometer.core.instrument.Timer;
import java.time.Duration;
import java.util.concurrent.atomic.AtomicLong;
import java.util.stream.DoubleStream;

/**
 * Computes Micrometer's meters from events. Their names, descriptions and buckets are those of the
 * Go package otelholdfast, so that the same dashboards and alerts serve every language.
 */
final class LockMeters implements LockListener {
  private static final Duration[] BUCKETS =
      DoubleStream.of(
              0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 30,
              60, 300, 1800, 7200)
          .mapToObj(seconds -> Duration.ofNanos(Math.round(seconds * 1e9)))
          .toArray(Duration[]::new);

  /**
   * Every series of a timer has this tag, as Micrometer's registry for Prometheus requires. It is
   * empty after a success, which to Prometheus is the same as absent.
   */
  private static final String ERROR_TYPE = "error.type";

  private final AtomicLong waiting = new AtomicLong();
  private final AtomicLong held = new AtomicLong();
  private final MeterProvider<Timer> waitTime;
  private final MeterProvider<Timer> holdTime;
  private final Counter lost;
  private final Counter deadlocks;

  /** Registers the counters at zero, or Prometheus would miss their first increment. */
  LockMeters(MeterRegistry registry) {
    Gauge.builder("holdfast.waiting", waiting::get)
        .description("Number of acquires in progress.")
        .register(registry);
    Gauge.builder("holdfast.held", held::get)
        .description("Number of locks currently held.")
        .register(registry);
    waitTime =
        Timer.builder("holdfast.wait.duration")
            .description("Time spent waiting for a lock.")
            .serviceLevelObjectives(BUCKETS)
            .withRegistry(registry);
    holdTime =
        Timer.builder("holdfast.hold.duration")
            .description("Time spent holding a lock.")
            .serviceLevelObjectives(BUCKETS)
            .withRegistry(registry);
    lost =
        Counter.builder("holdfast.lost")
            .description("Number of locks lost before release.")
            .register(registry);
    deadlocks =
        Counter.builder("holdfast.deadlocks")
            .description("Number of waits that were ended to break a deadlock.")
            .register(registry);
  }

  @Override
  public void onEvent(LockEvent event) {
    switch (event.type()) {
      case WAITING -> waiting.incrementAndGet();
      case ACQUIRED -> {
        endWait(event, "");
        held.incrementAndGet();
      }
      case REPLAYED -> endWait(event, "");
      case FAILED -> {
        Throwable error = event.error().orElseThrow();
        endWait(event, errorType(error));
        if (error instanceof DeadlockException) {
          deadlocks.increment();
        }
      }
      case RELEASED -> endHold(event, ""); // even if the request failed, the work was protected
      case LOST -> {
        endHold(event, "lost");
        lost.increment();
      }
    }
  }

  private void endWait(LockEvent event, String errorType) {
    waiting.decrementAndGet();
    waitTime.withTag(ERROR_TYPE, errorType).record(event.duration());
  }

  private void endHold(LockEvent event, String errorType) {
    held.decrementAndGet();
    holdTime.withTag(ERROR_TYPE, errorType).record(event.duration());
  }

  private static String errorType(Throwable error) {
    return switch (error) {
      case LockHeldException _ -> "held";
      case DeadlockException _ -> "deadlock";
      case UnavailableException _ -> "unavailable";
      case null, default -> "other";
    };
  }
}
