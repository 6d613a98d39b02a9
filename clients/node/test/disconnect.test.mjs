// What a handler sees of a client that has gone. integration/clients/http_test.go has the frameworks' own responses.

import assert from "node:assert/strict";
import { once } from "node:events";
import { Agent, createServer, request } from "node:http";
import { connect, constants } from "node:http2";
import { Readable } from "node:stream";
import { text } from "node:stream/consumers";
import { test } from "node:test";
import { setImmediate } from "node:timers/promises";
import Fastify from "fastify";
import { currentRun, idempotent } from "holdfast-client/express";
import * as fastify from "holdfast-client/fastify";
import { FakeClient } from "holdfast-client/testing";

const FIVE_MINUTES = 300_000;

/** Starts a server. `middleware` runs before the adapter, and both functions can make the client leave. */
async function serve(t, handler, middleware = () => {}) {
  const agent = new Agent({ keepAlive: true, maxSockets: 1 });
  let client, socket, served;
  async function leave() {
    client.destroy();
    await once(socket, "close");
  }
  const route = idempotent(new FakeClient(), { user: () => 7 }, (req, res) => handler(req, res, leave));
  const server = createServer((req, res) => {
    socket = req.socket;
    served = Promise.try(middleware, res, leave).then(() => route(req, res, () => res.writeHead(500).end()));
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  t.after(() => server.close().closeAllConnections());

  /** Resolves to the response's body, or to "gone", once the run has ended. */
  return async (key = "0123456789abcdef") => {
    const { port } = server.address();
    client = request({ host: "127.0.0.1", port, agent, method: "POST", headers: { "Idempotency-Key": key } }).end();
    const body = await once(client, "response").then(
      ([response]) => text(response),
      () => "gone",
    );
    await served;
    await setImmediate();
    return body;
  };
}

test("a stream outlasts its client, and the close events follow the response", async (t) => {
  const events = [];
  const post = await serve(t, (req, res, leave) => {
    res.on("close", () => events.push("response closed"));
    req.socket.once("close", () => events.push("socket closed"));
    async function* chunks() {
      yield "pa";
      await leave();
      events.push("client left");
      yield "id";
    }
    Readable.from(chunks()).pipe(res);
  });
  assert.equal(await post(), "gone");
  assert.equal(await post(), "paid");
  assert.deepEqual(events, ["client left", "socket closed", "response closed"]);
});

test("each close listener is called once if the client left before the adapter", async (t) => {
  const [outer, inner] = [t.mock.fn(), t.mock.fn()];
  const post = await serve(
    t,
    (req, res) => res.on("close", inner).end(`destroyed: ${res.destroyed || req.socket.destroyed}`),
    (res, leave) => outer.mock.callCount() > 0 || (res.on("close", outer), leave()),
  );
  assert.equal(await post(), "gone");
  assert.equal(await post(), "destroyed: false");
  assert.deepEqual([outer.mock.callCount(), inner.mock.callCount()], [1, 1]);
});

for (const [style, giveUp] of Object.entries({
  "never responds": () => {},
  "waits for the disconnect": (res) => once(res, "close"),
})) {
  test(`a handler that ${style} frees its key five minutes after the client has gone`, async (t) => {
    t.mock.timers.enable({ apis: ["setTimeout"] });
    const post = await serve(t, async (req, res, leave) => {
      if (currentRun(req).lease.interruptions > 0) return res.end("paid");
      const given = giveUp(res);
      await leave();
      void setImmediate().then(() => t.mock.timers.tick(FIVE_MINUTES));
      if (!given) return;
      await given;
      throw new Error("the client has gone");
    });
    assert.equal(await post(), "gone");
    assert.equal(await post(), "paid");
  });
}

test("requests add no listeners to a connection that stays open", async (t) => {
  const sockets = new Set();
  const post = await serve(t, (req, res) => {
    sockets.add(req.socket);
    res.end(`${req.socket.remoteAddress} ${req.socket.listenerCount("close")}`);
  });
  const first = await post("first-0123456789abcdef");
  assert.match(first, /^127\.0\.0\.1 /);
  assert.equal(await post("second-0123456789abcdef"), first);
  assert.equal(sockets.size, 1);
});

const LARGE = "x".repeat(100_000); // Fastify sends this in several chunks

for (const [style, respond] of Object.entries({
  "before a large body": (leave) => leave().then(() => LARGE),
  "before a stream": (leave) => leave().then(() => Readable.from([LARGE])),
  "during a stream": (leave) => Readable.from(["x", LARGE.slice(1)]).map((chunk) => leave().then(() => chunk)),
})) {
  test(`a retry gets the response if an HTTP/2 client leaves ${style}`, async (t) => {
    const app = Fastify({ http2: true });
    const released = Promise.withResolvers();
    const locks = new FakeClient({ onEvent: ({ type }) => type === "released" && released.resolve() });
    let client, stream;
    async function leave() {
      client.close(constants.NGHTTP2_CANCEL);
      if (!stream.destroyed) await once(stream, "close");
    }
    const handler = t.mock.fn(() => respond(leave));
    app.addHook("onRequest", async (request) => void (stream = request.raw.stream));
    app.post("/", fastify.idempotent(locks, { user: () => 7 }, handler));
    const session = connect(await app.listen({ host: "127.0.0.1", port: 0 }));
    t.after(() => session.destroy());
    t.after(() => app.close());
    const post = () => session.request({ ":method": "POST", "idempotency-key": "0123456789abcdef" }).end();

    client = post();
    await released.promise;
    assert.equal(await text(post()), LARGE);
    assert.equal(handler.mock.callCount(), 1);
  });
}
