// The rules for the Idempotency-Key header that the adapters share. They follow once.Handler in Go.

import { createHash } from "node:crypto";
import { createReadStream } from "node:fs";
import { type IncomingMessage, type ServerResponse, STATUS_CODES } from "node:http";
import { setImmediate } from "node:timers/promises";
import { inspect } from "node:util";
import type { Client } from "./client.js";
import { ConflictError, HoldfastError, LockHeldError, LockLostError, NoEffectError } from "./errors.js";
import { checkKeys, onceRequest } from "./options.js";
import { BODY_HEADERS, Recorder, type Reply, send } from "./recorder.js";
import type { Lease, OnceOptions } from "./types.js";

const SAFE_METHODS = ["GET", "HEAD", "OPTIONS", "TRACE"];
const TEMPORARY_STATUSES = [401, 408, 425, 429]; // like a 5xx, these can come from a provider after an effect
const CONFLICT_STATUSES = [409, 423];
const MAX_BODY_BYTES = 512 << 10; // in base64, this fits in the 1 MiB of etcd and S3

/** The options of the adapters for Express and NestJS. */
export interface IdempotentOptions<Req> extends Pick<OnceOptions, "ttlMs" | "retentionMs"> {
  /** Returns the authenticated caller's ID, which keeps users' keys apart. A request without one gets status 401. */
  user: (req: Req) => string | number | bigint | null | undefined;
  /** Lets POST and PATCH requests without a key pass through, as PUT and DELETE requests always do. */
  optional?: boolean;
  /** Answers the retry of an interrupted request with status 500, instead of running it again. */
  atMostOnce?: boolean;
}

/** The run that a handler is part of. */
export interface IdempotentRun {
  /** The same in every retry: `http/USER/KEY`, with USER percent-encoded. Pass it to `forget`. */
  readonly key: string;
  /** The idempotency key for a payment provider: the first 32 lowercase hexadecimal digits of the SHA-256 of `key`. */
  readonly providerKey: string;
  /** The lease of the key's lock. Its `interruptions` counts the earlier runs that may have had their effect. */
  readonly lease: Lease;
}

const runs = new WeakMap<IncomingMessage, { run: IdempotentRun; atMostOnce: boolean }>();

/**
 * Returns the key and the lease of a request to an idempotent handler.
 *
 * @throws `TypeError` if the request has passed through, or its handler is not idempotent.
 */
export function currentRun(req: IncomingMessage): IdempotentRun {
  const run = runs.get(req)?.run;
  if (run) return run;
  throw new TypeError("this request has no idempotent run: it needs an Idempotency-Key and an idempotent handler");
}

/**
 * Calls the application's handler, and resolves when that has ended. If the handler fails, it calls `onError`, and then
 * has the framework respond to the error.
 */
type Invoke = (onError: () => void) => Promise<void>;

/** Ends a run without an outcome. */
class Interrupted extends Error {}

/** @internal The part of an adapter that does not depend on the framework. */
export class Idempotency<Req extends IncomingMessage> {
  readonly #client: Client;
  readonly #user: IdempotentOptions<Req>["user"];
  readonly #optional: boolean;
  readonly #onceOptions: OnceOptions;

  constructor(client: Client, options: IdempotentOptions<Req>) {
    if (typeof client?.once !== "function") throw new TypeError(`invalid client ${inspect(client)}: expected a Client`);
    checkKeys(options, ["user", "optional", "ttlMs", "retentionMs", "atMostOnce"]);
    const { user, optional = false, ...onceOptions } = options;
    if (typeof user !== "function") {
      throw new TypeError(`invalid user ${inspect(user)}: expected a function that returns the caller's ID`);
    }
    onceRequest("http", onceOptions); // reports a mistake now, rather than at the first payment
    this.#client = client;
    this.#user = user;
    this.#optional = optional;
    this.#onceOptions = { ...onceOptions, waitMs: 0 };
  }

  /** Whether the handler needs no run of its own. Throws if an outer adapter's run would not protect it as asked. */
  passesThrough(req: Req): boolean {
    const outer = runs.get(req);
    if (outer && this.#onceOptions.atMostOnce && !outer.atMostOnce) {
      throw new TypeError("atMostOnce would be ignored: set it on this route's outer adapter too, or remove that one");
    }
    if (SAFE_METHODS.includes(req.method!) || outer) return true; // one handler may call another
    if (req.headers["idempotency-key"]) return false;
    return this.#optional || !["POST", "PATCH"].includes(req.method!);
  }

  /** Answers a request, with or without its handler. Rejects with an error for the framework to handle. */
  async serve(req: Req, res: ServerResponse, invoke: Invoke): Promise<void> {
    const user = this.#user(req) ?? "";
    if (user === "" || Number.isNaN(user)) {
      return send(res, problem(401, "the Idempotency-Key header requires an authenticated caller"));
    }
    // The text of any other value, such as "[object Promise]", may be shared by users.
    if (!["string", "number", "bigint"].includes(typeof user)) {
      throw new TypeError(`invalid user of type ${typeof user}: return the ID as a string or number, not a promise`);
    }
    // The IETF draft requires quotes, but many clients omit them.
    const header = String(req.headers["idempotency-key"] ?? "").replace(/^"|"$/g, "");
    if (!/^[ -~]{16,255}$/.test(header)) {
      return send(res, problem(400, "send an Idempotency-Key header of 16 to 255 ASCII characters, such as a UUID"));
    }
    if (hasUnparsedBody(req)) {
      return send(res, problem(415, "no body parser has read this request, so it cannot be compared with its retries"));
    }
    const key = `http/${escapeUser(String(user))}/${header}`;
    await this.#runOrReplay(key, req, res, invoke);
  }

  async #runOrReplay(key: string, req: Req, res: ServerResponse, invoke: Invoke): Promise<void> {
    const options = { ...this.#onceOptions, payload: await describe(req) };
    let recorder: Recorder | undefined;
    let fresh: Reply | undefined; // set if the handler has run
    let reply: Reply;
    try {
      const stored = await this.#client.once(key, options, async (_, lease) => {
        if (res.headersSent) throw new NoEffectError(); // the request has timed out already
        const providerKey = createHash("sha256").update(key).digest("hex").slice(0, 32);
        runs.set(req, { run: { key, providerKey, lease }, atMostOnce: Boolean(options.atMostOnce) });
        recorder = new Recorder(res);
        const handled = invoke(() => recorder?.discard());
        fresh = await recorder.ended(handled);
        if (fresh.status >= 400 && !lease.valid) {
          // The loss may have caused the error.
          fresh = problem(503, "the request was interrupted; retry with the same Idempotency-Key");
        }
        if (this.#isStored(fresh.status)) return forReplay(fresh);

        // Timeout middleware answers while the handler goes on. Send its response now, but keep the key locked.
        const isRunning = await Promise.race([handled.then(() => false), setImmediate(true)]);
        if (isRunning) {
          recorder.restore();
          send(res, fresh);
          await handled;
        }
        throw new Interrupted();
      });
      const headers = { ...stored.headers, "idempotent-replayed": "true" };
      reply = fresh ?? { status: stored.status, headers, body: Buffer.from(stored.body, "base64") };
    } catch (error) {
      reply = this.#replyAfter(error, key, fresh);
    } finally {
      recorder?.restore();
    }
    send(res, reply); // with no await since restore, or a handler that is still running could respond again
  }

  /** Whether a response with this status is stored. Any other leaves its run interrupted. */
  #isStored(status: number): boolean {
    // Clients retry a conflict, but the handler may have met it after an effect.
    if (CONFLICT_STATUSES.includes(status)) return Boolean(this.#onceOptions.atMostOnce);
    return status < 500 && !TEMPORARY_STATUSES.includes(status);
  }

  /** Returns the response to send after an error from `once`. */
  #replyAfter(error: unknown, key: string, fresh: Reply | undefined): Reply {
    const inProgress = problem(409, "another request with this Idempotency-Key is in progress");
    if (fresh) {
      if (error instanceof Interrupted) return fresh;
      this.#client.session.warn(`the response for "${key}" was not stored: ${error}`);
      // If another run has taken over, retries will see its response, so do not contradict it.
      return error instanceof LockLostError ? inProgress : fresh;
    }
    if (error instanceof LockHeldError) return inProgress;
    if (error instanceof ConflictError) {
      return error.code === "mismatch"
        ? problem(422, "this Idempotency-Key was already used for a different request")
        : problem(500, "an earlier request with this Idempotency-Key has left no response");
    }
    if (!(error instanceof HoldfastError)) throw error;
    this.#client.session.warn(`"${key}" was not started: ${error}`);
    return problem(503, "the request was not started; retry with the same Idempotency-Key");
  }
}

/** Returns the stored form of a reply. It has no cookies, which often hold credentials. */
function forReplay(reply: Reply) {
  const headers = { ...reply.headers };
  delete headers["set-cookie"];
  let { body } = reply;
  if (body.length > MAX_BODY_BYTES) {
    for (const name of BODY_HEADERS) delete headers[name];
    headers["content-type"] = "text/plain; charset=utf-8";
    body = Buffer.from("The original response body was too large to store.\n");
  }
  return { status: reply.status, headers, body: body.toString("base64") };
}

/** A request with what Express, its body parsers and multer add. */
type ParsedRequest = IncomingMessage & { originalUrl?: string; body?: unknown; file?: unknown; files?: object };
type Upload = { fieldname: string; originalname: string; buffer?: Buffer; path?: string };

function hasUnparsedBody(req: ParsedRequest): boolean {
  const hasBody = "transfer-encoding" in req.headers || Number(req.headers["content-length"]) > 0;
  return hasBody && (req.body === undefined || !req.readableEnded); // Express 4 sets a body that it skips to {}
}

/** Returns text that is the same in every retry of a request. */
async function describe(req: ParsedRequest): Promise<string> {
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

/** Returns an RFC 9457 error response. */
function problem(status: number, detail: string): Reply {
  const headers: Reply["headers"] = { "content-type": "application/problem+json" };
  if (status === 409 || status === 503) headers["retry-after"] = "1";
  return { status, headers, body: Buffer.from(JSON.stringify({ status, title: STATUS_CODES[status], detail })) };
}

/** Percent-encodes all but the unreserved characters of RFC 3986, as the adapters for other languages do. */
function escapeUser(user: string): string {
  const escape = (character: string) => `%${character.charCodeAt(0).toString(16).toUpperCase()}`;
  return encodeURIComponent(user).replace(/[!'()*]/g, escape);
}
