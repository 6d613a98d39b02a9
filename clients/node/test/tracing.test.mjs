// These tests check what OpenTelemetry's HTTP instrumentation sees of the client's own requests.

import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { once } from "node:events";
import { mkdtemp, rm, writeFile } from "node:fs/promises";
import { createRequire } from "node:module";
import os from "node:os";
import { beforeEach, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { HttpInstrumentation } from "@opentelemetry/instrumentation-http";
import { InMemorySpanExporter, NodeTracerProvider, SimpleSpanProcessor } from "@opentelemetry/sdk-trace-node";
import { url } from "./daemon.mjs";

const exporter = new InMemorySpanExporter();
const provider = new NodeTracerProvider({ spanProcessors: [new SimpleSpanProcessor(exporter)] });
provider.register();
const instrumentation = new HttpInstrumentation();
// The instrumentation patches the modules that are loaded after it.
const require = createRequire(import.meta.url);
const { Client } = require("holdfast-client");
const http = require("node:http");

const spans = () => exporter.getFinishedSpans();
const inRequest = (work) => provider.getTracer("test").startActiveSpan("request", work);

beforeEach(() => {
  instrumentation.setConfig({});
  exporter.reset();
});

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

/** Puts a holdfastd on the PATH that relays its socket to the tests' daemon, since a real one would need a store. */
async function installRelay(t) {
  const directory = await mkdtemp(`${os.tmpdir()}/holdfast-`);
  t.after(() => rm(directory, { recursive: true, force: true }));
  const { hostname, port } = new URL(url);
  const script = `#!${process.execPath}
    const net = require("net");
    const socket = "${directory}/run/socket"; // the client removes its directory
    require("fs").mkdirSync("${directory}/run");
    const relay = (client) => require("stream").pipeline(client, net.connect(${port}, "${hostname}"), client, () => {});
    net.createServer(relay).listen(socket, () => console.log(JSON.stringify({ socket })));
    process.stdin.on("end", () => process.exit()).resume();`;
  await writeFile(`${directory}/holdfastd`, script, { mode: 0o755 });
  process.env.PATH = directory;
}

async function contend(locks) {
  const name = randomUUID();
  const lease = await locks.acquire(name);
  assert.equal(await locks.tryAcquire(name), null);
  await lease.release();
  await locks.close();
}

test("requests to the private daemon have no spans", async (t) => {
  await installRelay(t);
  await inRequest(() => contend(new Client("redis://unused", { timeoutMs: 600_000 })));
  await expectOnlyOwnRequest(t);
});

test("the README's filter hides the requests to a shared daemon", async (t) => {
  instrumentation.setConfig({ ignoreOutgoingRequestHook: ({ port }) => Number(port) === Number(new URL(url).port) });
  await inRequest(() => contend(new Client(url)));
  await expectOnlyOwnRequest(t);
});

test("renewals and the retries of a release do not join the caller's trace", async (t) => {
  let releases = 0;
  const server = http.createServer((request, response) => {
    if (request.url === "/v1/release" && ++releases <= 3) response.statusCode = 503;
    response.end(JSON.stringify({ id: "id", token: "1", ttl_ms: 600_000, waited_ms: 0, renew_in_ms: 50 }));
  });
  t.after(() => server.close().closeAllConnections());
  await once(server.listen(0, "127.0.0.1"), "listening");
  const locks = new Client(`http://127.0.0.1:${server.address().port}`, { timeoutMs: 600_000, logger: { warn() {} } });
  const sent = (path) => spans().filter((span) => span.attributes["url.full"]?.endsWith(path));

  await inRequest(() =>
    locks.withLock("a", async () => {
      while (sent("/v1/renew").length < 2) await sleep(10);
    }),
  );
  while (sent("/v1/release").length < 4) await sleep(10);
  const hasParent = (span) => span.parentSpanContext !== undefined;
  assert.deepEqual(sent("/v1/release").map(hasParent), [true, true, true, false]);
  assert.ok(!sent("/v1/renew").some(hasParent));
});
