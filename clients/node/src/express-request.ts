// How a request to Express, or to NestJS on Express, is compared with its retries.

import { createHash } from "node:crypto";
import { createReadStream } from "node:fs";
import type { IncomingMessage } from "node:http";
import { hasBody } from "./http-exchange.js";
import { problem, type Reply } from "./reply.js";

/** A request with what Express, its body parsers and multer add. */
type ParsedRequest = IncomingMessage & { originalUrl?: string; body?: unknown; file?: unknown; files?: object };
type Upload = { fieldname: string; originalname: string; buffer?: Buffer; path?: string };

/** @internal Resolves to text that is the same in every retry of a request, or to the reply that refuses it. */
export async function describe(req: ParsedRequest): Promise<string | Reply> {
  // Express 4 sets a body that it skips to {}.
  if (hasBody(req) && (req.body === undefined || !req.readableEnded)) {
    return problem(415, "no body parser has read this request, so it cannot be compared with its retries");
  }
  const body = Buffer.isBuffer(req.body) ? req.body.toString("base64") : req.body;
  const parts = [req.method, req.originalUrl ?? req.url, body];
  const uploads = [req.file ?? [], ...Object.values(req.files ?? {})].flat() as Upload[];
  for (const { fieldname, originalname, buffer, path } of uploads) {
    if (!buffer && !path) throw new TypeError("cannot compare an upload: use multer's memory or disk storage");
    const hash = createHash("sha256");
    for await (const chunk of buffer ? [buffer] : createReadStream(path!)) hash.update(chunk);
    parts.push([fieldname, originalname, hash.digest("hex")]);
  }
  return JSON.stringify(parts);
}
