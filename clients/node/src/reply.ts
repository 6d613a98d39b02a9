// A response in the form that the adapters for the Idempotency-Key header share.

import { type OutgoingHttpHeader, type OutgoingHttpHeaders, STATUS_CODES } from "node:http";

const MAX_BODY_BYTES = 512 << 10; // in base64, this fits in the 1 MiB of etcd and S3

/** The headers that would be wrong for another body. */
export const BODY_HEADERS = ["content-length", "content-encoding", "content-disposition", "etag"];

/** A response. It has only the headers that differ from those of earlier middleware, and null for a removed one. */
export interface Reply {
  status: number;
  /** The reason phrase, if the handler has chosen one. */
  reason?: string;
  headers: Record<string, OutgoingHttpHeader | null>;
  body: Buffer;
}

type StoredReply = Pick<Reply, "status" | "headers"> & { body: string };

/** Returns the stored form of a reply. It has no cookies, which often hold credentials. */
export function toStored(reply: Reply): StoredReply {
  if (reply.body.length > MAX_BODY_BYTES) return toStored(tooLarge(reply.status));
  const headers = { ...reply.headers };
  delete headers["set-cookie"];
  delete headers["x-middleware-set-cookie"]; // Next.js keeps a copy of them there
  return { status: reply.status, headers, body: reply.body.toString("base64") };
}

/** Returns what a retry gets in place of a response that is too large to store. */
function tooLarge(status: number): Reply {
  return problem(500, `the request has been handled with status ${status}, but its response was too large to store`);
}

/** Returns the reply for a retry. */
export function toReplay({ status, headers, body }: StoredReply): Reply {
  return { status, headers: { ...headers, "idempotent-replayed": "true" }, body: Buffer.from(body, "base64") };
}

/** Returns an RFC 9457 error response. */
export function problem(status: number, detail: string): Reply {
  const headers: Reply["headers"] = { "content-type": "application/problem+json" };
  if (status === 409 || status === 503) headers["retry-after"] = "1";
  return { status, headers, body: Buffer.from(JSON.stringify({ status, title: STATUS_CODES[status], detail })) };
}

/** Returns the headers that differ between two sets, with null for those that were removed. */
export function changes(before: OutgoingHttpHeaders, after: OutgoingHttpHeaders): Reply["headers"] {
  const names = Object.keys({ ...before, ...after }).filter((name) => String(before[name]) !== String(after[name]));
  return Object.fromEntries(names.map((name) => [name, after[name] ?? null]));
}
