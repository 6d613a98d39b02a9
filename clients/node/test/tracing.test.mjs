// These tests check that the client's own work stays out of the application's traces.

import assert from "node:assert/strict";
import { AsyncLocalStorage, createHook } from "node:async_hooks";
import { randomUUID } from "node:crypto";
import { once } from "node:events";
import { createRequire } from "node:module";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { context, trace } from "@opentelemetry/api";
import { AsyncLocalStorageContextManager } from "@opentelemetry/context-async-hooks";
import { HttpInstrumentation } from "@opentelemetry/instrumentation-http";
import { InMemorySpanExporter, SimpleSpanProcessor, TracerProvider } from "@opentelemetry/sdk-trace";
import { url } from "./daemon.mjs";

const exporter = new InMemorySpanExporter();
const provider = new TracerProvider({ spanProcessors: [new SimpleSpanProcessor({ exporter })] });
trace.setGlobalTracerProvider(provider);
context.setGlobalContextManager(new AsyncLocalStorageContextManager());
new HttpInstrumentation();
// The instrumentation patches the modules that are loaded after it.
const require = createRequire(import.meta.url);
const { Client } = require("holdfast-client");
const http = require("node:http");

const spans = () => exporter.getFinishedSpans();
const inRequest = (work) => provider.getTracer("test").startActiveSpan("request", work);

/** Makes one request of the application's own, and checks that no other has a span. */
async function expectOnlyOwnRequest(t) {
  const server = http.createServer((_, response) => response.end()).listen(0, "127.0.0.1");
  t.after(() => server.close().closeAllConnections());
  await once(server, "listening");
  http.get(`http://127.0.0.1:${server.address().port}/own`).on("response", (response) => response.resume());
  const urls = () => spans().flatMap((span) => span.attributes["url.full"] ?? []);
  while (!urls().some((url) => url.endsWith("/own"))) await sleep(10);
  assert.equal(urls().length, 1, urls().join(" "));
}

async function contend(locks) {
  const name = randomUUID();
  const lease = await locks.acquire(name);
  assert.equal(await locks.tryAcquire(name), null);
  await lease.release();
  await locks.close();
}

test("the requests to a daemon have no spans", async (t) => {
  await inRequest(() => contend(new Client(url)));
  await expectOnlyOwnRequest(t);
});

test("the helper process does not keep the context of the call that started it", async () => {
  const request = new AsyncLocalStorage();
  const created = [];
  const hook = createHook({ init: (id, type) => created.push({ type, inRequest: request.getStore() === true }) });
  const locks = new Client(url);
  hook.enable();
  await request.run(true, () => locks.withLock(randomUUID(), () => {}));
  hook.disable();
  await locks.close();

  const lasting = created.filter(({ type }) => ["PROCESSWRAP", "PIPEWRAP", "Timeout"].includes(type));
  assert.ok(lasting.some(({ type }) => type === "PROCESSWRAP"));
  assert.deepEqual(
    lasting.filter(({ inRequest }) => inRequest),
    [],
  );
});
