// The connections to a private daemon, against a server that sends whatever bytes a test wants.

import assert from "node:assert/strict";
import { once } from "node:events";
import { mkdtemp, rm } from "node:fs/promises";
import { createConnection, createServer, Socket } from "node:net";
import os from "node:os";
import { test } from "node:test";
import { setImmediate } from "node:timers/promises";
import { UnavailableError } from "holdfast-client";
import { HttpNetwork, mayHaveTakenEffect } from "../dist/network.js";
import { ResponseReader } from "../dist/response.js";
import { Signal } from "../dist/signals.js";
import { SocketPool } from "../dist/socket.js";

const OK = "HTTP/1.1 200 OK\r\n";
const CHUNKED = `${OK}Transfer-Encoding: chunked\r\n\r\n`;
const NO_CONTENT = "HTTP/1.1 204 No Content\r\n\r\n";
const CONTENT = '{"a":"é€🔒"\r\n\r\n}';

const withLength = (content, head = OK) => `${head}Content-Length: ${Buffer.byteLength(content)}\r\n\r\n${content}`;
const chunk = (content) => `${Buffer.byteLength(content).toString(16)}\r\n${content}\r\n`;

// Each has its text, and how its result differs from the usual one.
const VALID = {
  "a length": [withLength(CONTENT)],
  "an empty body": [withLength(""), { content: "" }],
  "no body": [NO_CONTENT, { status: 204, content: "" }],
  chunks: [`${CHUNKED}${chunk(CONTENT.slice(0, 3))}${chunk(CONTENT.slice(3))}0\r\n\r\n`],
  "a trailer": [`${CHUNKED}${chunk(CONTENT)}0;name=value\r\nTrailing: yes\r\n\r\n`],
  "a character in two chunks": [
    Buffer.from(`${CHUNKED}1\r\n\xc3\r\n1\r\n\xa9\r\n0\r\n\r\n`, "latin1"),
    { content: "é" },
  ],
  "Connection: close": [withLength(CONTENT, `${OK}Connection: close\r\n`), { keepAlive: false }],
  headers: [
    withLength(CONTENT, "HTTP/1.1 423 Locked\r\ncontent-type:text/plain\r\nHoldfast-Warning: é: b\r\n"),
    { status: 423, contentType: "text/plain", warning: "é: b" },
  ],
};

const MALFORMED = [
  "SSH-2.0-OpenSSH\r\n",
  "\r\n",
  "HTTP/1.1 2000 OK\r\n\r\n",
  "HTTP/1.1 200 OK\n\n",
  `${OK}no colon\r\n\r\n`,
  ...["", "-1", "1e3", "0x2", "2, 2", "9".repeat(20)].map((length) => `${OK}Content-Length: ${length}\r\n\r\n{}`),
  `${OK}Content-Length: 2\r\nContent-Length: 3\r\n\r\n{}`,
  `${OK}Transfer-Encoding: gzip\r\n\r\n`,
  ...["", "-2", "2x"].map((size) => `${CHUNKED}${size}\r\n{}\r\n0\r\n\r\n`),
  `${CHUNKED}1\r\n{}\r\n0\r\n\r\n`,
];

/** Yields the text as single bytes, and then in two pieces for every place where it can be split. */
function* splits(text) {
  const bytes = Buffer.from(text);
  yield [...bytes].map((byte) => Buffer.of(byte));
  for (let i = 0; i < bytes.length; i++) yield [bytes.subarray(0, i), bytes.subarray(i)];
}

for (const [name, [text, differences]] of Object.entries(VALID)) {
  test(`a response with ${name} can be split anywhere`, () => {
    const usual = { status: 200, contentType: undefined, warning: undefined, content: CONTENT, keepAlive: true };
    for (const pieces of splits(text)) {
      const reader = new ResponseReader();
      for (const piece of pieces.slice(0, -1)) assert.equal(reader.feed(piece), undefined);
      const response = reader.feed(pieces.at(-1));
      assert.deepEqual({ ...response, keepAlive: reader.keepAlive }, { ...usual, ...differences });
    }
  });

  test(`a response with ${name} is an error if it is cut short anywhere`, () => {
    for (const [start] of splits(text)) {
      const reader = new ResponseReader();
      reader.feed(start);
      assert.throws(() => reader.end(), /without a complete response/);
    }
  });
}

test("a response without a length ends with its connection", () => {
  for (const pieces of splits(`${OK}\r\n${CONTENT}`)) {
    const reader = new ResponseReader();
    for (const piece of pieces) assert.equal(reader.feed(piece), undefined);
    assert.equal(reader.end().content, CONTENT);
    assert.equal(reader.keepAlive, false);
  }
});

test("a malformed response is an error wherever it is split", () => {
  for (const text of MALFORMED) {
    for (const pieces of splits(text)) {
      const reader = new ResponseReader();
      assert.throws(() => pieces.forEach((piece) => reader.feed(piece)), /malformed response/, text);
    }
  }
});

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

  const connect = (options) => {
    daemon.dialed.push(daemon.dial(options));
    return daemon.dialed.at(-1);
  };
  daemon.network = new HttpNetwork({ urls: [path], hint: "" }, () => new SocketPool(connect));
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
    assert.match(error.message, /malformed response|without a complete response/);
    assert.ok(mayHaveTakenEffect(error));
    assert.ok(daemon.dialed.at(-1).destroyed);
  }
});

test("a connection is not reused after Connection: close or surplus bytes", async (t) => {
  const daemon = await start(t);
  for (const text of [withLength("{}", `${OK}Connection: close\r\n`), NO_CONTENT + OK]) {
    daemon.respond = (socket) => socket.write(text);
    assert.deepEqual(await daemon.send(), {});
    assert.ok(daemon.dialed.at(-1).destroyed);
  }
});

test("an idle connection that the daemon has closed or written to fails no request", async (t) => {
  const daemon = await start(t);
  await daemon.send();
  for (const spoil of [(socket) => socket.end(), (socket) => socket.write(NO_CONTENT)]) {
    spoil(daemon.accepted.at(-1));
    await once(daemon.dialed.at(-1), "close");
    await daemon.send();
  }
  daemon.accepted.at(-1).destroy(); // the client gets no chance to notice this
  await daemon.send();
  assert.equal(daemon.dialed.length, 4);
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
  const evicted = assert.rejects(wait(), /out of file descriptors/);
  await daemon.nextRequest();
  daemon.dial = () => new Socket().destroy(Object.assign(new Error("EMFILE"), { code: "EMFILE" }));
  await assert.rejects(daemon.send({ path: "/v1/renew" }), /EMFILE/);
  await evicted;

  daemon.dial = createConnection;
  daemon.respond = (socket) => socket.write(NO_CONTENT);
  await assert.rejects(wait(), /EMFILE/);
  await daemon.send({ path: "/v1/renew" });
});
