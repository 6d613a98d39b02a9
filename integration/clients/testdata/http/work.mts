// What the Node.js applications share. ../../http_app_test.go describes what they do.

import { once } from "node:events";
import { Readable } from "node:stream";
import { setImmediate } from "node:timers/promises";
import type { Request, RequestHandler, Response } from "express";
import { currentRun } from "holdfast-client/express";

export const ROUTES = {
  default: {},
  "at-most-once": { atMostOnce: true },
  optional: { optional: true },
  short: { ttlMs: 5000 },
};

export async function call(service: string, query = {}) {
  const response = await fetch(`${process.env.SERVICES_URL}/${service}?${new URLSearchParams(query)}`);
  if (!response.ok) throw new Error(`${service} failed`);
  return response.text();
}

/** Sets the status and the headers. Resolves to the action that the test has chosen, and the response's body. */
export async function work(req: Request & { file?: { buffer: Buffer } }, res: Response) {
  const run = req.get("Idempotency-Key") ? currentRun(req) : undefined;
  const query = { key: run?.key, interruptions: run?.lease.interruptions, upload: req.file?.buffer, pid: process.pid };
  const [action, status, receipt] = (await call("work", query)).split(" ");
  if (action === "await-loss" && run?.lease.valid) await once(run.lease.signal, "abort");
  if (action === "fail-provider") throw Object.assign(new Error("rate limited"), { statusCode: Number(status) });
  res.status(Number(status)).type("png").location("/payments/7").cookie("a", "1").cookie("b", "2");
  return { action, body: Buffer.from(`\x00\xff${receipt}`, "latin1") };
}

export async function failCommit() {
  await setImmediate();
  throw new Error("the commit failed");
}

export function brokenStream(body: Buffer) {
  async function* chunks() {
    yield body;
    await setImmediate();
    throw new Error("the stream broke");
  }
  return Readable.from(chunks());
}

export const addRequestId: RequestHandler = (req, res, next) => {
  res.set("X-Request", req.get("X-Request") ?? "");
  next();
};
