// The handlers that answers.test.mjs runs with and without an adapter.

import { Buffer } from "node:buffer";
import { Readable } from "node:stream";
import { pipeline } from "node:stream/promises";
import { setTimeout } from "node:timers/promises";
import { StreamableFile } from "@nestjs/common";
import { streamSSE, streamText } from "hono/streaming";

const HEAD = { "content-type": "text/plain", "x-receipt": "7" };

/** Returns a stream whose chunks come later than the handler's return. */
function slowStream() {
  async function* chunks() {
    for (const chunk of ["pa", "id"]) yield await setTimeout(2, Buffer.from(chunk));
  }
  return Readable.from(chunks());
}

/** Ways to answer through Node.js's own response, which every framework exposes. */
export const raw = {
  "head and end": (res) => res.writeHead(201, HEAD).end("paid"),
  "head and pipe": (res) => slowStream().pipe(res.writeHead(201, HEAD)),
  "flush and pipe": (res) => {
    res.statusCode = 202;
    res.flushHeaders();
    slowStream().pipe(res);
  },
  "awaited pipeline": (res) => pipeline(slowStream(), res),
  "own length": (res) => slowStream().pipe(res.writeHead(200, { "content-length": 4 })),
  "own chunking": (res) => slowStream().pipe(res.writeHead(200, { "transfer-encoding": "chunked" })),
  "no content": (res) => res.writeHead(204).end(),
  binary: (res) => res.end(Buffer.from([0, 255])),
};

export const express = {
  json: (req, res) => res.status(402).json({ price: "5 €" }),
  redirect: (req, res) => res.redirect(303, "/receipts/7"),
  file: (req, res) => res.sendFile(import.meta.filename, { dotfiles: "allow" }),
};

export const nestjs = {
  json: () => ({ price: "5 €" }),
  nothing: () => {},
  stream: () => new StreamableFile(slowStream()),
};

export const fastify = {
  json: async (request, reply) => reply.code(402).send({ price: "5 €" }),
  stream: async () => slowStream(),
  nothing: async () => {},
  "stream and await": async (request, reply) => {
    const firstChunk = Promise.withResolvers();
    const stream = slowStream().once("data", firstChunk.resolve).pause();
    reply.send(stream);
    await firstChunk.promise;
  },
  proxy: async (request) => fetch(`http://${request.host}/upstream`),
};

export const hono = {
  json: (c) => c.json({ price: "5 €" }, 402),
  redirect: (c) => c.redirect("/receipts/7", 303),
  streamText: (c) => streamText(c, async (stream) => void (await stream.write(await setTimeout(2, "paid")))),
  streamSSE: (c) => streamSSE(c, (stream) => stream.writeSSE({ data: "paid" })),
  proxy: (c) => fetch(new URL("/upstream", c.req.url)),
  "header on outgoing": (c) => {
    c.env.outgoing.setHeader("x-receipt", "7");
    return c.text("paid", 201);
  },
};
