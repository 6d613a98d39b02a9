import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { test } from "node:test";
import { promisify } from "node:util";
import { context, metrics, SpanStatusCode, trace } from "@opentelemetry/api";
import { AsyncLocalStorageContextManager } from "@opentelemetry/context-async-hooks";
import { MeterProvider, MetricReader } from "@opentelemetry/sdk-metrics";
import { InMemorySpanExporter, SimpleSpanProcessor, TracerProvider } from "@opentelemetry/sdk-trace";
import { DeadlockError, LockLostError, UnavailableError } from "holdfast-client";
import { openTelemetryHook } from "holdfast-client/opentelemetry";
import { FakeClient } from "holdfast-client/testing";

const fakeWith = (options) => new FakeClient({ logger: { warn() {} }, onEvent: openTelemetryHook(options) });

class Reader extends MetricReader {
  async onShutdown() {}
  async onForceFlush() {}
}

/** Returns a provider, and a function that reads its series by name and attribute values. A histogram has its count. */
function newMeterProvider() {
  const reader = new Reader();
  const read = async () => {
    const { resourceMetrics } = await reader.collect();
    const series = {};
    for (const { descriptor, dataPoints } of resourceMetrics.scopeMetrics.flatMap((scope) => scope.metrics)) {
      for (const { attributes, value } of dataPoints) {
        series[[descriptor.name, ...Object.values(attributes)].join(" ")] = value.count ?? value;
      }
    }
    return series;
  };
  return [new MeterProvider({ readers: [reader] }), read];
}

test("the metrics count waits, holds and losses", async () => {
  const [meterProvider, read] = newMeterProvider();
  const locks = fakeWith({ meterProvider });
  assert.deepEqual(await read(), { "holdfast.lost": 0, "holdfast.deadlocks": 0 });

  await locks.once("key", () => {});
  await locks.once("key", assert.fail);
  await locks.acquire("a");
  await locks.tryAcquire("a");
  await locks.acquire("b");
  locks.lose("b");
  assert.deepEqual(await read(), {
    "holdfast.waiting": 0,
    "holdfast.held": 1,
    "holdfast.wait.duration": 4,
    "holdfast.wait.duration held": 1,
    "holdfast.hold.duration": 1,
    "holdfast.hold.duration lost": 1,
    "holdfast.lost": 1,
    "holdfast.deadlocks": 0,
  });
});

test("a failed wait has the type of its error", async () => {
  const [meterProvider, read] = newMeterProvider();
  const hook = openTelemetryHook({ meterProvider });
  for (const error of [new DeadlockError(), new UnavailableError(), "canceled"]) {
    hook({ type: "waiting", name: "a", token: 0n, durationMs: 0 });
    hook({ type: "failed", name: "a", token: 0n, durationMs: 1, error });
  }
  hook({ type: "added later", name: "a", token: 0n, durationMs: 0 });
  assert.deepEqual(await read(), {
    "holdfast.waiting": 0,
    "holdfast.wait.duration deadlock": 1,
    "holdfast.wait.duration unavailable": 1,
    "holdfast.wait.duration other": 1,
    "holdfast.lost": 0,
    "holdfast.deadlocks": 1,
  });
});

test("a group's losses start at zero, even if the global provider is registered late", async (t) => {
  const locks = fakeWith({ group: (name) => name.split("/")[0] });
  const early = await locks.acquire("orders/1");
  const [meterProvider, read] = newMeterProvider();
  metrics.setGlobalMeterProvider(meterProvider);
  t.after(() => metrics.disable());

  await locks.acquire("users/1");
  await early.release();
  const series = await read();
  assert.deepEqual([series["holdfast.lost orders"], series["holdfast.lost users"]], [0, 0]);
  assert.deepEqual([series["holdfast.held orders"], series["holdfast.held users"]], [0, 1]);
  locks.lose("users/1");
  assert.equal((await read())["holdfast.lost users"], 1);
});

test("spans belong to the trace of the call that asked for the lock", async (t) => {
  const locks = fakeWith();
  const exporter = new InMemorySpanExporter();
  const provider = new TracerProvider({ spanProcessors: [new SimpleSpanProcessor({ exporter })] });
  trace.setGlobalTracerProvider(provider);
  context.setGlobalContextManager(new AsyncLocalStorageContextManager());
  t.after(() => context.disable());

  await locks.withLock("outside a trace", () => {});
  const [request, lease] = await provider.getTracer("test").startActiveSpan("request", async (span) => {
    const lease = await locks.acquire("a");
    await locks.tryAcquire("a");
    return [span, lease];
  });
  locks.lose("a");
  await assert.rejects(lease.release(), LockLostError);

  const spans = exporter.getFinishedSpans();
  const granted = { "holdfast.name": "a", "holdfast.token": String(lease.token) };
  assert.deepEqual(
    spans.map(({ name, status, attributes }) => [name, status.code, attributes]),
    [
      ["holdfast.wait", SpanStatusCode.UNSET, granted],
      ["holdfast.wait", SpanStatusCode.UNSET, { ...granted, "holdfast.token": "0", "error.type": "held" }],
      ["holdfast.hold", SpanStatusCode.ERROR, { ...granted, "error.type": "lost" }],
    ],
  );
  for (const span of spans) assert.equal(span.parentSpanContext.spanId, request.spanContext().spanId);
});

test("CommonJS can load the adapter, and the client alone does not load OpenTelemetry", async () => {
  const script = `
    require("holdfast-client");
    require("holdfast-client/testing");
    assert.deepEqual(Object.keys(require.cache).filter((path) => path.includes("opentelemetry")), []);
    require("holdfast-client/opentelemetry").openTelemetryHook();`;
  await promisify(execFile)(process.execPath, ["-e", script]);
});
