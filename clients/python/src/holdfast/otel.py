"""OpenTelemetry metrics and spans for a client. This module needs opentelemetry-api, which is the extra "otel".

    locks = holdfast.Client(on_event=holdfast.otel.on_event())

The metrics are listed in https://github.com/holdfast-go/holdfast/blob/main/docs/guides/observability.md.
"""

import time
from collections.abc import Callable

from opentelemetry import metrics, trace

from ._errors import DeadlockError, LockHeldError, UnavailableError
from ._events import Event

__all__ = ["on_event"]

# In seconds; OpenTelemetry's defaults assume milliseconds.
_BUCKETS = (0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 30, 60, 300, 1800, 7200)
_FAILURES = {LockHeldError: "held", DeadlockError: "deadlock", UnavailableError: "unavailable"}


def on_event(
    *,
    group: Callable[[str], str] | None = None,
    meter_provider: metrics.MeterProvider | None = None,
    tracer_provider: trace.TracerProvider | None = None,
) -> Callable[[Event], None]:
    """Return a hook for a client's `on_event`, which several clients may share.

    It records metrics for every lock, and a span for each wait and each hold that is part of a trace.

    Args:
        group: Maps a lock name to the metric attribute holdfast.group, such as "orders" for "orders/42". Every distinct
            value creates new time series, so keep the set small.
        meter_provider: The default is the global provider, which may be set later, but before the first lock.
        tracer_provider: The default is the global provider.
    """
    meter = metrics.get_meter("holdfast", meter_provider=meter_provider)
    tracer = trace.get_tracer("holdfast", tracer_provider=tracer_provider)
    return _Observer(meter, tracer, group).observe


class _Observer:
    def __init__(self, meter: metrics.Meter, tracer: trace.Tracer, group: Callable[[str], str] | None) -> None:
        self._tracer = tracer
        self._group = group
        self._waiting = meter.create_up_down_counter("holdfast.waiting", "{acquire}", "Number of acquires in progress.")
        self._held = meter.create_up_down_counter("holdfast.held", "{lock}", "Number of locks currently held.")
        self._wait_time = meter.create_histogram(
            "holdfast.wait.duration",
            "s",
            "Time spent waiting for a lock.",
            explicit_bucket_boundaries_advisory=_BUCKETS,
        )
        self._hold_time = meter.create_histogram(
            "holdfast.hold.duration", "s", "Time spent holding a lock.", explicit_bucket_boundaries_advisory=_BUCKETS
        )
        self._lost = meter.create_counter("holdfast.lost", "{lock}", "Number of locks lost before release.")
        self._deadlocks = meter.create_counter(
            "holdfast.deadlocks", "{deadlock}", "Number of waits that were ended to break a deadlock."
        )
        self._export_counters({})

    def _export_counters(self, attributes: dict[str, str]) -> None:
        """Make the counters exist at 0, or Prometheus's increase() would miss their first increment."""
        self._lost.add(0, attributes)
        self._deadlocks.add(0, attributes)

    def observe(self, event: Event) -> None:
        lock = {"holdfast.group": self._group(event.name)} if self._group else {}
        reason = _error_type(event)
        result = lock | {"error.type": reason} if reason else lock
        match event.type:
            case "waiting":
                self._waiting.add(1, lock)
                self._export_counters(lock)  # the group or the global provider may be new
            case "acquired" | "failed" | "replayed":
                self._waiting.add(-1, lock)
                self._wait_time.record(event.duration, result)
                if event.type == "acquired":
                    self._held.add(1, lock)
                if reason == "deadlock":
                    self._deadlocks.add(1, lock)
                self._record_span("holdfast.wait", event, reason)
            case "released" | "lost":
                self._held.add(-1, lock)
                self._hold_time.record(event.duration, result)
                if event.type == "lost":
                    self._lost.add(1, lock)
                self._record_span("holdfast.hold", event, reason)

    def _record_span(self, name: str, event: Event, reason: str | None) -> None:
        """Record the wait or hold that the event completes, if the call was part of a trace."""
        if not trace.get_current_span().get_span_context().is_valid:
            return
        end = time.time_ns()
        attributes = {"holdfast.name": event.name, "holdfast.token": str(event.token)}
        span = self._tracer.start_span(name, attributes=attributes, start_time=end - int(event.duration * 1e9))
        if reason:
            span.set_attribute("error.type", reason)
            if reason != "held":  # contention is not an error
                span.set_status(trace.StatusCode.ERROR, str(event.error) or type(event.error).__name__)
        span.end(end)


def _error_type(event: Event) -> str | None:
    """Return the attribute error.type, or None for a success. A hold whose release has failed counts as a success."""
    if event.type == "failed":
        return next((name for kind, name in _FAILURES.items() if isinstance(event.error, kind)), "other")
    return "lost" if event.type == "lost" else None
