// The entry point holdfast-client/opentelemetry. No other module may import it, because its dependency is optional.

import { context, metrics, SpanStatusCode, trace } from "@opentelemetry/api";
import type { Attributes, MeterProvider, TracerProvider } from "@opentelemetry/api";
import { DeadlockError, LockHeldError, UnavailableError } from "./errors.js";
import { checkKeys } from "./options.js";
import type { EventHook, LockEvent } from "./types.js";

const SCOPE = "holdfast-client";

// In seconds. OpenTelemetry's default buckets assume milliseconds.
const BUCKETS = [
  0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 30, 60, 300, 1800, 7200,
];

/** The options of {@link openTelemetryHook}. */
export interface OpenTelemetryOptions {
  /** The default is the global provider, which may be registered after the hook is created. */
  meterProvider?: MeterProvider;
  /** The default is the global provider, likewise. */
  tracerProvider?: TracerProvider;
  /**
   * Maps a lock name to the metric attribute `holdfast.group`, such as `orders` for `orders/42`. Each distinct result
   * creates new time series, so keep the set small. By default, the attribute is absent.
   */
  group?: (name: string) => string;
}

/**
 * Returns a hook for the option `onEvent`, which records metrics, and spans for calls that are part of a trace. Several
 * clients may share it. It needs the package `@opentelemetry/api`.
 *
 * The metrics are listed in https://github.com/holdfast-go/holdfast/blob/main/docs/guides/observability.md.
 *
 * @throws `TypeError` for an invalid option.
 */
export function openTelemetryHook(options: OpenTelemetryOptions = {}): EventHook {
  checkKeys(options, ["meterProvider", "tracerProvider", "group"]);
  const { meterProvider, tracerProvider, group } = options;
  if (group !== undefined && typeof group !== "function") {
    throw new TypeError("invalid group: expected a function that returns the group of a lock name");
  }
  const recorder = new MetricRecorder(meterProvider);
  return (event) => {
    recorder.record(event, group?.(event.name));
    // A global provider that is registered later, by an ES module, does not reach a tracer from the CommonJS API.
    recordSpan(tracerProvider ?? trace.getTracerProvider(), event);
  };
}

/** The time series of one group of locks. */
interface Series {
  readonly attributes: Attributes;
  waiting: number;
  held: number;
}

class MetricRecorder {
  readonly #fixedProvider: MeterProvider | undefined;
  readonly #series = new Map<string | undefined, Series>(); // by group
  #instruments: Instruments;

  constructor(provider: MeterProvider | undefined) {
    this.#fixedProvider = provider;
    this.#instruments = createInstruments(provider ?? metrics.getMeterProvider());
    this.#seriesOf(undefined);
  }

  record(event: LockEvent, group: string | undefined): void {
    this.#followGlobalProvider();
    const series = this.#seriesOf(group);
    const { attributes } = series;
    const { waitDuration, holdDuration, lost, deadlocks } = this.#instruments;
    const seconds = event.durationMs / 1000;
    const reason = errorType(event);
    const outcome = reason ? { ...attributes, "error.type": reason } : attributes;
    switch (event.type) {
      case "waiting":
        this.#adjust(series, "waiting", 1);
        break;
      case "acquired":
      case "failed":
      case "replayed":
        this.#adjust(series, "waiting", -1);
        waitDuration.record(seconds, outcome);
        if (event.type === "acquired") this.#adjust(series, "held", 1);
        if (reason === "deadlock") deadlocks.add(1, attributes);
        break;
      case "released":
      case "lost":
        this.#adjust(series, "held", -1);
        holdDuration.record(seconds, outcome);
        if (event.type === "lost") lost.add(1, attributes);
        break;
    }
  }

  #adjust(series: Series, gauge: "waiting" | "held", change: number): void {
    series[gauge] += change;
    this.#instruments[gauge].add(change, series.attributes);
  }

  #seriesOf(group: string | undefined): Series {
    let series = this.#series.get(group);
    if (!series) {
      series = { attributes: group === undefined ? {} : { "holdfast.group": group }, waiting: 0, held: 0 };
      this.#series.set(group, series);
      this.#initialize(series);
    }
    return series;
  }

  /** An instrument that is created before the global provider is registered never records anything. */
  #followGlobalProvider(): void {
    const provider = this.#fixedProvider ?? metrics.getMeterProvider();
    if (provider === this.#instruments.provider) return;
    this.#instruments = createInstruments(provider);
    for (const series of this.#series.values()) this.#initialize(series);
  }

  #initialize({ attributes, waiting, held }: Series): void {
    // Prometheus's increase() misses the first increment of a counter that was not exported at zero.
    this.#instruments.lost.add(0, attributes);
    this.#instruments.deadlocks.add(0, attributes);
    // A new provider sees the end of the waits and holds that began before it, and would count below zero.
    if (waiting > 0) this.#instruments.waiting.add(waiting, attributes);
    if (held > 0) this.#instruments.held.add(held, attributes);
  }
}

type Instruments = ReturnType<typeof createInstruments>;

/** The names, units and descriptions must be those of the Go package otelholdfast. */
function createInstruments(provider: MeterProvider) {
  const meter = provider.getMeter(SCOPE);
  const seconds = { unit: "s", advice: { explicitBucketBoundaries: BUCKETS } };
  return {
    provider,
    waiting: meter.createUpDownCounter("holdfast.waiting", {
      unit: "{acquire}",
      description: "Number of acquires in progress.",
    }),
    held: meter.createUpDownCounter("holdfast.held", {
      unit: "{lock}",
      description: "Number of locks currently held.",
    }),
    waitDuration: meter.createHistogram("holdfast.wait.duration", {
      ...seconds,
      description: "Time spent waiting for a lock.",
    }),
    holdDuration: meter.createHistogram("holdfast.hold.duration", {
      ...seconds,
      description: "Time spent holding a lock.",
    }),
    lost: meter.createCounter("holdfast.lost", {
      unit: "{lock}",
      description: "Number of locks lost before release.",
    }),
    deadlocks: meter.createCounter("holdfast.deadlocks", {
      unit: "{deadlock}",
      description: "Number of waits that were ended to break a deadlock.",
    }),
  };
}

/** Returns the attribute `error.type`, or undefined for a success. A hold whose release failed is a success. */
function errorType({ type, error }: LockEvent): string | undefined {
  if (type === "lost") return "lost";
  if (type !== "failed") return undefined;
  if (error instanceof LockHeldError) return "held";
  if (error instanceof DeadlockError) return "deadlock";
  if (error instanceof UnavailableError) return "unavailable";
  return "other";
}

/** The span that each type of event completes. */
const SPAN_NAMES: Record<string, string> = {
  acquired: "holdfast.wait",
  failed: "holdfast.wait",
  replayed: "holdfast.wait",
  released: "holdfast.hold",
  lost: "holdfast.hold",
};

/** Records the wait or hold that the event completes, if the call was part of a trace. */
function recordSpan(provider: TracerProvider, event: LockEvent): void {
  const name = SPAN_NAMES[event.type];
  const parent = trace.getSpanContext(context.active());
  if (!name || !parent || !trace.isSpanContextValid(parent)) return;

  const endTime = Date.now();
  const attributes = { "holdfast.name": event.name, "holdfast.token": String(event.token) };
  const span = provider.getTracer(SCOPE).startSpan(name, { startTime: endTime - event.durationMs, attributes });
  const reason = errorType(event);
  if (reason) span.setAttribute("error.type", reason);
  // Contention is not an error.
  if (reason && reason !== "held") span.setStatus({ code: SpanStatusCode.ERROR, message: String(event.error) });
  span.end(endTime);
}
