// The connections to a private daemon, against a server that sends whatever bytes a test wants.

import assert from "node:assert/strict";
import { once } from "node:events";
import { mkdtemp, rm } from "node:fs/promises";
import http from "node:http";
import { createConnection, createServer } from "node:net";
import os from "node:os";
import { test } from "node:test";
import { setImmediate } from "node:timers/promises";
import { UnavailableError } from "holdfast-client";
import { HttpNetwork, mayHaveTakenEffect } from "../dist/network.js";
import { Signal } from "../dist/signals.js";

const OK = "HTTP/1.1 200 OK\r\n";
const CHUNKED = `${OK}Transfer-Encoding: chunked\r\n\r\n`;
const NO_CONTENT = "HTTP/1.1 204 No Content\r\n\r\n";
const CONTENT = '{"a":"é€🔒"\r\n\r\n}';

const withLength = (content, head = OK) => `${head}Content-Length: ${Buffer.byteLength(content)}\r\n\r\n${content}`;
const chunk = (content) => `${Buffer.byteLength(content).toString(16)}\r\n${content}\r\n`;

const MALFORMED = [
  "SSH-2.0-OpenSSH\r\n",
  "HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\nUpgrade: other\r\n\r\n",
  "HTTP/1.1 2000 OK\r\n\r\n",
  `${OK}no colon\r\n\r\n`,
  ...["", "-1", "1e3", "0x2", "2, 2", "9".repeat(20)].map((length) => `${OK}Content-Length: ${length}\r\n\r\n{}`),
  `${OK}Content-Length: 2\r\nContent-Length: 3\r\n\r\n{}`,
  ...["", "-2", "2x"].map((size) => `${CHUNKED}${size}\r\n{}\r\n0\r\n\r\n`),
  `${CHUNKED}1\r\n{}\r\n0\r\n\r\n`,
];

/** Starts a server that calls the result's `respond` with the socket of each request, and a network that uses it. */
async function start(t) {
  const directory = await mkdtemp(`${os.tmpdir()}/holdfast-`);
  const path = `${directory}/socket`;
  const daemon = { accepted: [], dialed: [], dial: createConnection, respond: (socket) => socket.write(NO_CONTENT) };
  const server = createServer((socket) => {
    daemon.accepted.push(socket.unref());
    socket.on("data", () => daemon.respond(socket)).on("error", () => {});
  });
  await once(server.listen(path), "listening");

  const connect = (socketPath) => {
    daemon.dialed.push(daemon.dial(socketPath));
    return daemon.dialed.at(-1);
  };
  daemon.network = new HttpNetwork({ urls: [path], secret: () => "", hint: "" }, connect);
  daemon.send = (exchange) => daemon.network.send(path, { path: "/", body: {}, timeoutMs: 60_000, ...exchange });
  daemon.nextRequest = () => new Promise((resolve) => (daemon.respond = resolve));
  t.after(async () => {
    await daemon.network.disconnect();
    server.close();
    await rm(directory, { recursive: true });
  });
  return daemon;
}

test("large responses share a connection", async (t) => {
  const daemon = await start(t);
  const result = "€".repeat(3 << 20);
  const content = JSON.stringify({ result });
  for (const text of [withLength(content), `${CHUNKED}${content.replace(/.{1,999}/g, chunk)}0\r\n\r\n`]) {
    daemon.respond = (socket) => socket.write(text);
    const response = await daemon.send();
    assert.ok(response.result === result);
  }
  assert.equal(daemon.dialed.length, 1);
});

test("a broken response fails without waiting for the timeout", async (t) => {
  const daemon = await start(t);
  for (const respond of [
    ...[...MALFORMED, "x".repeat(1 << 20)].map((text) => (socket) => socket.write(text)),
    ...["", OK, CHUNKED, withLength(CONTENT).slice(0, -1)].map((text) => (socket) => socket.end(text)),
  ]) {
    daemon.respond = respond;
    const error = await daemon.send().catch((error) => error);
    assert.doesNotMatch(error.message, /no response within/);
    assert.ok(mayHaveTakenEffect(error));
    assert.ok(daemon.dialed.at(-1).destroyed);
  }
});

test("a response that never ends fails by the timeout", async (t) => {
  const daemon = await start(t);
  for (const text of [
    "\r\n",
    OK,
    "HTTP/1.1 100 Continue\r\n\r\n",
    `${OK}Transfer-Encoding: gzip\r\n\r\n`,
    withLength(CONTENT).slice(0, -1),
  ]) {
    daemon.respond = (socket) => socket.write(text);
    const error = await daemon.send({ timeoutMs: 50 }).catch((error) => error);
    assert.match(error.message, /no response within 50 ms/);
    assert.ok(mayHaveTakenEffect(error));
    assert.ok(daemon.dialed.at(-1).destroyed);
  }
});

test("a warning is UTF-8", async (t) => {
  const daemon = await start(t);
  daemon.respond = (socket) => socket.write(withLength("{}", `${OK}Holdfast-Warning: é: 订单\r\n`));
  const warnings = [];
  await daemon.send({ onWarning: (warning) => warnings.push(warning) });
  assert.deepEqual(warnings, ["é: 订单"]);
});

test("requests bypass the application's agent and its wrapper of http.request", async (t) => {
  t.mock.method(http.globalAgent, "addRequest", () => assert.fail("the global agent was used"));
  t.mock.method(http, "request", () => assert.fail("http.request was used"));
  const daemon = await start(t);
  await daemon.send();
});

test("an idle connection that the daemon has closed fails no request", async (t) => {
  const daemon = await start(t);
  await daemon.send();
  daemon.accepted.at(-1).end();
  await once(daemon.dialed.at(-1), "close");
  await daemon.send();
  daemon.accepted.at(-1).destroy(); // the client gets no chance to notice this
  await daemon.send();
  assert.equal(daemon.dialed.length, 3);
});

test("a timeout, an abort and a disconnect each end a request and its connection", async (t) => {
  const daemon = await start(t);
  const signal = new Signal();
  const aborted = daemon.send({ signal });
  await daemon.nextRequest();
  signal.abort(new Error("canceled"));
  await assert.rejects(aborted, (error) => error === signal.reason);
  assert.ok(daemon.dialed[0].destroyed);

  const disconnected = assert.rejects(daemon.send(), UnavailableError);
  await daemon.nextRequest();
  await daemon.network.disconnect();
  await disconnected;

  daemon.respond = (socket) => socket.write(CHUNKED);
  await assert.rejects(daemon.send({ timeoutMs: 20 }), /no response within 20 ms/);
  assert.ok(daemon.dialed.every((socket) => socket.destroyed));
});

test("a response can arrive before a large body has been sent", async (t) => {
  const daemon = await start(t);
  const rejection = withLength("", "HTTP/1.1 413 Too Large\r\n");
  for (const afterward of ["pause", "destroy"]) {
    daemon.respond = (socket) => {
      socket.write(rejection);
      socket[afterward]();
    };
    await assert.rejects(daemon.send({ body: { result: "x".repeat(8 << 20) } }), /status 413/);
    assert.ok(daemon.dialed.at(-1).destroyed);
  }
});

test("only a request in the foreground keeps the process alive", async (t) => {
  const daemon = await start(t);
  const activeSockets = () => process.getActiveResourcesInfo().filter((type) => type === "PipeWrap").length;
  await daemon.send();
  await setImmediate(); // the previous test's sockets are still closing
  const idle = activeSockets();
  for (const background of [false, true, false]) {
    const response = daemon.send({ background });
    const socket = await daemon.nextRequest();
    assert.equal(activeSockets(), background ? idle : idle + 1);
    socket.write(NO_CONTENT);
    await response;
    assert.equal(activeSockets(), idle);
  }
});

test("a renewal that finds no file descriptor takes one from a wait", async (t) => {
  const daemon = await start(t);
  const wait = () => daemon.send({ body: { request_id: "a", wait_ms: 10_000 } });
  const evicted = assert.rejects(wait(), { message: /out of file descriptors/, isOutage: false });
  await daemon.nextRequest();
  const emfile = { code: "EMFILE", message: "EMFILE" };
  daemon.dial = (path) => createConnection(`${path}-missing`).once("error", (error) => Object.assign(error, emfile));
  await assert.rejects(daemon.send({ path: "/v1/renew" }), /EMFILE/);
  await evicted;

  daemon.dial = createConnection;
  daemon.respond = (socket) => socket.write(NO_CONTENT);
  await assert.rejects(wait(), /EMFILE/);
  await daemon.send({ path: "/v1/renew" });
});
