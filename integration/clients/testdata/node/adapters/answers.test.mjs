// A handler must give the same answer without an adapter, with one, and in a replay. The client is fetch, which
// rejects a malformed response.

import assert from "node:assert/strict";
import { Buffer } from "node:buffer";
import { randomUUID } from "node:crypto";
import { once } from "node:events";
import { after, describe, test } from "node:test";
import { serve } from "@hono/node-server";
import { RESPONSE_ALREADY_SENT } from "@hono/node-server/utils/response";
import * as nest from "@nestjs/common";
import { NestFactory } from "@nestjs/core";
import express from "express";
import Fastify from "fastify";
import * as forExpress from "holdfast-client/express";
import * as forFastify from "holdfast-client/fastify";
import * as forHono from "holdfast-client/hono";
import { idempotentInterceptor } from "holdfast-client/nestjs";
import { FakeClient } from "holdfast-client/testing";
import { Hono } from "hono";
import * as handlers from "./handlers.mjs";

const locks = new FakeClient();
const OPTIONS = { user: () => 7 };
const TRANSPORT_HEADERS = ["connection", "content-length", "date", "keep-alive", "transfer-encoding"];

/** Returns a framework's own handlers, and the raw ones as `adapt` makes them fit. */
function table(own, adapt) {
  return { ...own, ...Object.fromEntries(Object.entries(handlers.raw).map(([name, raw]) => [name, adapt(raw)])) };
}

async function listening(server) {
  if (!server.listening) await once(server, "listening");
  return server;
}

// Each function serves a handler at /plain and /adapted, and a chunked response at /upstream if it has a proxy.
const frameworks = {
  Express: {
    handlers: table(handlers.express, (raw) => (req, res) => raw(res)),
    start(handler) {
      const app = express().post("/plain", handler);
      app.post("/adapted", forExpress.idempotent(locks, OPTIONS, handler));
      return listening(app.listen(0, "127.0.0.1"));
    },
  },
  Fastify: {
    handlers: table(handlers.fastify, (raw) => async (request, reply) => void (await raw(reply.raw))),
    async start(handler) {
      const app = Fastify().post("/plain", handler);
      app.post("/adapted", forFastify.idempotent(locks, OPTIONS, handler));
      app.get("/upstream", handlers.fastify.stream);
      await app.listen({ host: "127.0.0.1", port: 0 });
      return app.server;
    },
  },
  Hono: {
    handlers: table(handlers.hono, (raw) => async (c) => {
      c.env.outgoing.setHeader("content-type", "image/png"); // or Hono's server would add its default to the replay
      await raw(c.env.outgoing);
      return RESPONSE_ALREADY_SENT;
    }),
    start(handler) {
      const app = new Hono().onError((error, c) => c.text("failed", 500)).post("/plain", handler);
      app.post("/adapted", forHono.idempotent(locks, OPTIONS), handler);
      app.get("/upstream", handlers.hono.streamText);
      return listening(serve({ fetch: app.fetch, port: 0, hostname: "127.0.0.1" }));
    },
  },
  NestJS: {
    handlers: table(handlers.nestjs, (raw) => Object.assign((res) => raw(res), { takesResponse: true })),
    async start(handler) {
      class Payments {}
      const interceptors = { plain: [], adapted: [idempotentInterceptor(locks, OPTIONS)] };
      for (const [path, list] of Object.entries(interceptors)) {
        Payments.prototype[path] = (res) => handler(res);
        const method = [Payments.prototype, path, Object.getOwnPropertyDescriptor(Payments.prototype, path)];
        nest.Post(path)(...method);
        nest.UseInterceptors(...list)(...method);
        if (handler.takesResponse) nest.Res()(Payments.prototype, path, 0);
      }
      nest.Controller()(Payments);
      class Shop {}
      nest.Module({ controllers: [Payments] })(Shop);
      return (await NestFactory.create(Shop, { logger: false })).listen(0, "127.0.0.1");
    },
  },
};

/** Starts a server, and returns a function that posts to it with one key. */
async function start(t, framework, handler) {
  const server = await frameworks[framework].start(handler);
  t.after(() => server.close().closeAllConnections());
  const headers = { "Idempotency-Key": randomUUID() };
  return async (path) => {
    const url = `http://127.0.0.1:${server.address().port}/${path}`;
    const response = await fetch(url, { method: "POST", headers, redirect: "manual" });
    return {
      status: response.status,
      headers: Object.fromEntries([...response.headers].filter(([name]) => !TRANSPORT_HEADERS.includes(name))),
      body: Buffer.from(await response.arrayBuffer()).toString("latin1"),
    };
  };
}

after(() => locks.close());

for (const [framework, { handlers: all }] of Object.entries(frameworks)) {
  describe(framework, () => {
    for (const [name, handler] of Object.entries(all)) {
      test(name, async (t) => {
        const post = await start(t, framework, handler);
        const plain = await post("plain");
        assert.ok(plain.status < 500, plain.body);
        assert.deepEqual(await post("adapted"), plain);
        const headers = { ...plain.headers, "idempotent-replayed": "true" };
        assert.deepEqual(await post("adapted"), { ...plain, headers });
      });
    }
  });
}

test("a Hono handler that fails after it has written to outgoing stores no success", async (t) => {
  const handler = t.mock.fn((c) => {
    c.env.outgoing.writeHead(201, { "content-length": 4 }).write("pa");
    throw new Error("the commit failed");
  });
  const post = await start(t, "Hono", handler);
  for (const runs of [1, 2]) {
    const { status, body } = await post("adapted");
    assert.deepEqual([status, body, handler.mock.callCount()], [500, "failed", runs]);
  }
});

test("a listener can be removed from the socket after the response", async (t) => {
  const listener = t.mock.fn();
  const { promise, resolve } = Promise.withResolvers();
  const post = await start(t, "Express", (req, res) => {
    req.socket.on("close", listener);
    res.once("close", () => resolve(req.socket.off("close", listener)));
    res.end();
  });
  await post("adapted");
  await once((await promise).destroy(), "close");
  assert.equal(listener.mock.callCount(), 0);
});
