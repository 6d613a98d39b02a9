import { createHash, randomUUID } from "node:crypto";
import { hostname } from "node:os";
import { inspect } from "node:util";
import type { CommonOptions, LockOptions, OnceOptions } from "./types.js";

/** A validated acquisition. */
export interface Request {
  path: "/v1/acquire" | "/v1/once/begin";
  name: string;
  fields: { request_id: string; ttl_ms?: number; limit?: number; hold_at_least_ms?: number; [field: string]: unknown };
  waitMs: number;
  signal?: AbortSignal;
}

const COMMON_OPTIONS = ["waitMs", "ttlMs", "label", "signal"];

export function lockRequest(name: string, options: LockOptions): Request {
  checkKeys(options, [...COMMON_OPTIONS, "shared", "limit", "holdAtLeastMs"]);
  const { shared, limit = 1 } = options;
  if (!Number.isInteger(limit) || limit < 1) {
    throw new RangeError(`invalid limit ${inspect(limit)}: expected an integer of at least 1`);
  }
  if (shared && limit !== 1) throw new RangeError(`invalid limit ${limit}: pass either shared or limit, not both`);
  return newRequest("/v1/acquire", name, options, {
    name,
    limit: shared ? -1 : limit,
    hold_at_least_ms: duration("holdAtLeastMs", options.holdAtLeastMs, 0),
  });
}

export function onceRequest(key: string, options: OnceOptions): Request {
  checkKeys(options, [...COMMON_OPTIONS, "payload", "retentionMs", "atMostOnce", "prefix"]);
  const { prefix = "", payload } = options;
  return newRequest("/v1/once/begin", `${prefix}once/${key}`, options, {
    key,
    prefix,
    payload_sha256: payload === undefined ? undefined : createHash("sha256").update(payload).digest("hex"),
    retention_ms: duration("retentionMs", options.retentionMs, 1),
    at_most_once: options.atMostOnce,
  });
}

function newRequest(path: Request["path"], name: string, options: CommonOptions, fields: object): Request {
  const { waitMs, ttlMs, label = `${hostname()}/node[${process.pid}]`, signal } = options;
  return {
    path,
    name,
    fields: { ...fields, label, ttl_ms: duration("ttlMs", ttlMs, 1), request_id: randomUUID() },
    waitMs: waitMs === Infinity ? waitMs : (duration("waitMs", waitMs, 0) ?? Infinity),
    signal,
  };
}

/** Rejects misspelled options, which would otherwise silently turn into defaults such as an unlimited wait. */
export function checkKeys(options: object, known: string[]): void {
  if (typeof options !== "object") throw new TypeError(`invalid options ${inspect(options)}: expected an object`);
  const unknown = Object.keys(options).find((key) => !known.includes(key));
  if (unknown) throw new TypeError(`unknown option ${inspect(unknown)}: expected one of ${known.join(", ")}`);
}

export function duration(option: string, value: number | undefined, min: number): number | undefined {
  if (value !== undefined && !(Number.isFinite(value) && value >= min)) {
    throw new RangeError(`invalid ${option} ${inspect(value)}: expected a number of milliseconds, at least ${min}`);
  }
  return value;
}
