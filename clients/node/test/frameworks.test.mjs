// What is particular to the adapters for Fetch handlers, Hono and Fastify, on the fake client.
// integration/clients/http_test.go runs the cases that all adapters share on real servers.

import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout } from "node:timers/promises";
import { setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";
import { gzipSync } from "node:zlib";
import Fastify from "fastify";
import { LockHeldError } from "holdfast-client";
import * as fastify from "holdfast-client/fastify";
import * as fetch from "holdfast-client/fetch";
import * as hono from "holdfast-client/hono";
import { FakeClient } from "holdfast-client/testing";
import { Hono } from "hono";
import { cors } from "hono/cors";

const KEY = { "Idempotency-Key": "0123456789abcdef" };
const OPTIONS = { user: () => 7 };

const post = (init, host = "shop.example") => new Request(`http://${host}/`, { method: "POST", headers: KEY, ...init });

async function summary(response) {
  return `${response.status} ${await response.text()}${response.headers.has("Idempotent-Replayed") ? " (replayed)" : ""}`;
}

test("a Fetch handler gets the request, its body and the other arguments", async () => {
  setFlagsFromString("--expose-gc");
  const collectGarbage = runInNewContext("gc");
  const route = fetch.idempotent(new FakeClient(), OPTIONS, async (request, { id }) => {
    collectGarbage();
    await setTimeout(1); // lets finalizers run
    return new Response(`${await request.text()} ${id} ${fetch.currentRun(request).lease.interruptions}`);
  });
  assert.equal(await summary(await route(post({ body: "order" }), { id: 3 })), "200 order 3 0");
  assert.equal(await summary(await route(post({ body: "order" }, "other.example"))), "200 order 3 0 (replayed)");
});

test("a Fetch handler's own error is passed on, even if it is one of the client's", async () => {
  const locks = new FakeClient();
  const stock = await locks.acquire("stock");
  const route = fetch.idempotent(locks, OPTIONS, (request) =>
    locks.withLock("stock", { waitMs: 0 }, () => new Response(`run ${fetch.currentRun(request).lease.interruptions}`)),
  );
  await assert.rejects(route(post()), LockHeldError);
  await stock.release();
  assert.equal(await summary(await route(post())), "200 run 1");
});

test("mistakes with a Fetch handler fail closed", async (t) => {
  const handler = t.mock.fn(() => ({ receipt: 7 }));
  const route = fetch.idempotent(new FakeClient(), OPTIONS, handler);
  const read = post({ body: "order" });
  await read.text();
  await assert.rejects(route(read), /read request\.clone\(\)/);
  await assert.rejects(route({ req: { raw: post() } }), /holdfast-client\/hono/);
  assert.equal(handler.mock.callCount(), 0);
  await assert.rejects(route(post()), /return a Response/);
  assert.throws(() => fetch.idempotent(new FakeClient(), OPTIONS), /invalid handler/);
  assert.throws(() => hono.idempotent(new FakeClient(), OPTIONS, handler), /is middleware/);
});

test("Hono replays with the retry's own CORS headers, and leaves the raw body readable", async () => {
  const app = new Hono().use(cors({ origin: (origin) => origin }));
  app.post("/", hono.idempotent(new FakeClient(), OPTIONS), async (c) => c.text(await c.req.raw.text(), 201));
  for (const [origin, expected] of Object.entries({ "https://a": "201 order", "https://b": "201 order (replayed)" })) {
    const response = await app.fetch(post({ body: "order", headers: { ...KEY, origin } }));
    assert.equal(await summary(response), expected);
    assert.equal(response.headers.get("Access-Control-Allow-Origin"), origin);
  }
});

test("Hono recognizes the retry of a form that earlier middleware has read", async () => {
  const app = new Hono().use((c, next) => c.req.formData().then(next));
  app.post("/", hono.idempotent(new FakeClient(), OPTIONS), (c) => c.text("paid", 201));
  const pay = (amount) => app.request(post({ body: new URLSearchParams({ amount }) }));
  assert.equal(await summary(await pay(5)), "201 paid");
  assert.equal(await summary(await pay(5)), "201 paid (replayed)");
  assert.equal((await pay(6)).status, 422);
});

test("Hono stores no success for a handler that has not responded", async () => {
  const app = new Hono().onError((error, c) => c.text(error.name, 500));
  app.post("/", hono.idempotent(new FakeClient(), OPTIONS), () => {});
  for (let i = 0; i < 2; i++) assert.equal(await summary(await app.fetch(post())), "500 TypeError");
});

/** Returns a function that injects a request into Fastify, and resolves to a summary. */
function injector(t, handler, setUp = () => {}) {
  const app = Fastify();
  t.after(() => app.close());
  setUp(app);
  app.post("/", fastify.idempotent(new FakeClient(), OPTIONS, handler));
  return async (headers, payload = { amount: 5 }) => {
    const response = await app.inject({ method: "POST", url: "/", headers: { ...KEY, ...headers }, payload });
    const encoding = response.headers["content-encoding"];
    return summary(new Response(encoding ?? response.body, { status: response.statusCode, headers: response.headers }));
  };
}

for (const [style, handler] of Object.entries({
  "returns the reply": async (request, reply) => reply.code(402).send("declined"),
  "returns the body": async (request, reply) => (reply.code(402), "declined"),
  "returns the body without a promise": (request, reply) => (reply.code(402), "declined"),
  "returns a Response": async () => new Response("declined", { status: 402 }),
  "responds from a callback": (request, reply) => void setImmediate(() => reply.code(402).send("declined")),
  "throws what is not an Error": async () => Promise.reject({ statusCode: 402, message: "declined" }),
  "takes over the response": async (request, reply) => void reply.hijack().raw.writeHead(402).end("declined"),
  "uses the instance": async function (request, reply) {
    return reply.code(402).send(this.refusal);
  },
})) {
  test(`a Fastify handler that ${style} is replayed`, async (t) => {
    const inject = injector(t, handler, (app) => {
      app.decorate("refusal", "declined");
      app.setErrorHandler((error, request, reply) => reply.code(error.statusCode).send(error.message));
    });
    assert.equal(await inject(), "402 declined");
    assert.equal(await inject(), "402 declined (replayed)");
  });
}

test("Fastify stores no encoding that a retry may not accept", async (t) => {
  async function compress(request, reply, payload) {
    if (request.headers["accept-encoding"] !== "gzip") return payload;
    reply.header("Content-Encoding", "gzip");
    return gzipSync(payload);
  }
  const inject = injector(
    t,
    async () => "paid",
    (app) => app.addHook("onSend", compress),
  );
  await inject({ "Accept-Encoding": "gzip" });
  assert.equal(await inject(), "200 paid (replayed)");
});

test("Fastify refuses a body that only the handler would read", async (t) => {
  const inject = injector(t, assert.fail, (app) => app.addContentTypeParser("*", (request, body, done) => done(null)));
  assert.match(await inject({ "Content-Type": "multipart/form-data" }, "upload"), /^415 .*attachFieldsToBody/);
});
