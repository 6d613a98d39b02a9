// HTTP requests and failover. The protocol is described in docs/daemon/http-api.md.

import * as http from "node:http";
import * as https from "node:https";
import { text } from "node:stream/consumers";
import { inspect } from "node:util";
import { now } from "./clock.js";
import { type ConflictCode, ConflictError, HeldError, HoldfastError, LostError, UnavailableError } from "./errors.js";
import { checkKeys, duration } from "./options.js";
import type { ClientOptions } from "./types.js";

export type Json = Record<string, unknown>;

/** The timeout for requests whose outcome does not affect the caller. */
export const CLEANUP_TIMEOUT_MS = 1000;

// Even a single URL is retried, because it may be a load balancer that picks another daemon next time.
const MIN_ATTEMPTS = 3;
const IDLE_TIMEOUT_MS = 15_000;
const NOT_PROCESSED = [408, 421, 429];
const RETRYABLE = [...NOT_PROCESSED, 502, 503, 504];

export class Transport {
  readonly timeoutMs: number;
  readonly #urls: string[];
  readonly #headers: http.OutgoingHttpHeaders = { "content-type": "application/json" };
  readonly #httpAgent: http.Agent;
  readonly #httpsAgent: https.Agent;
  #current = 0;

  constructor(urls: readonly string[], options: ClientOptions) {
    checkKeys(options, ["accessToken", "tls", "timeoutMs"]);
    if (urls.length === 0) throw new TypeError("the list of URLs is empty: pass at least one daemon");
    this.#urls = urls.map(baseUrl);
    this.timeoutMs = duration("timeoutMs", options.timeoutMs, 1) ?? 5000;
    if (options.accessToken) this.#headers.authorization = `Bearer ${options.accessToken.trim()}`;
    // The global agents may have a proxy, or a connection limit that would let waiters starve a renewal.
    const pool = { keepAlive: true, maxSockets: Infinity, timeout: IDLE_TIMEOUT_MS };
    this.#httpAgent = new http.Agent(pool);
    this.#httpsAgent = new https.Agent({ ...options.tls, ...pool });
  }

  /** Sends a request, with failover. */
  call(path: string, body: Json, timeoutMs = this.timeoutMs): Promise<Json> {
    return this.failover((url) => this.post(url + path, body, timeoutMs));
  }

  /** Calls `attempt` with one daemon's URL after another for as long as it throws `UnavailableError`. */
  async failover<T>(attempt: (url: string) => Promise<T>): Promise<T> {
    const start = now();
    const count = this.#urls.length;
    for (let index = this.#current, attempts = 1; ; index = (index + 1) % count, attempts++) {
      try {
        return await attempt(this.#urls[index]!);
      } catch (error) {
        if (!(error instanceof UnavailableError)) throw error;
        if (this.#current === index) this.#current = (index + 1) % count;
        if (attempts >= count && (attempts >= MIN_ATTEMPTS || now() - start >= this.timeoutMs)) throw error;
      }
    }
  }

  /** Makes a single attempt at a request. If `signal` aborts, it closes the connection and throws the reason. */
  async post(url: string, body: Json, timeoutMs: number, signal?: AbortSignal): Promise<Json> {
    signal?.throwIfAborted();
    const [protocol, agent] = url.startsWith("https:") ? [https, this.#httpsAgent] : [http, this.#httpAgent];
    const data = JSON.stringify(body);
    const request = protocol.request(url, { method: "POST", headers: this.#headers, agent });
    const close = () => request.destroy(new Error(`no response within ${Math.round(timeoutMs)} ms`));
    const timer = setTimeout(close, timeoutMs);
    signal?.addEventListener("abort", close);
    let response: http.IncomingMessage;
    let content: string;
    try {
      response = await new Promise((resolve, reject) => request.on("response", resolve).on("error", reject).end(data));
      content = await text(response);
    } catch (cause) {
      signal?.throwIfAborted();
      const { message, code } = cause as NodeJS.ErrnoException;
      throw new UnavailableError(`${url}: ${message || code}`, { cause });
    } finally {
      clearTimeout(timer);
      signal?.removeEventListener("abort", close);
    }
    return decode(url, response, content);
  }
}

export function mayHaveTakenEffect(error: UnavailableError): boolean {
  if (error.status) return !NOT_PROCESSED.includes(error.status);
  const { syscall, code } = error.cause as NodeJS.ErrnoException;
  return syscall !== "connect" && syscall !== "getaddrinfo" && code !== "ECONNREFUSED";
}

function baseUrl(input: string): string {
  if (typeof input !== "string") throw new TypeError("invalid URL: pass a string or an array first, then the options");
  if (input.includes("@")) throw new TypeError("invalid URL: pass the secret as accessToken, not in the URL");
  if (!/^https?:\/\/[^,?#]+$/i.test(input) || !URL.canParse(input)) {
    throw new TypeError(`invalid URL ${inspect(input)}: expected one such as 'http://127.0.0.1:4653', or an array`);
  }
  return new URL(input).href.replace(/\/$/, "");
}

function decode(url: string, response: http.IncomingMessage, content: string): Json {
  const status = response.statusCode!;
  if (status === 204) return {};
  const body = parseObject(content);
  if (status === 200 && body) return body;

  const problem = response.headers["content-type"]?.startsWith("application/problem+json") ? body : undefined;
  const message = String(problem?.detail ?? `${url} responded with status ${status}`);
  if (RETRYABLE.includes(status) || (status >= 500 && !problem)) {
    throw new UnavailableError(message, { status, paused: problem?.code === "paused" });
  }
  if (!problem) throw new HoldfastError(`${message}; check that the URL points to holdfastd`, { status });
  switch (status) {
    case 409:
      throw new ConflictError(message, { status, code: problem.code as ConflictCode });
    case 410:
      throw new LostError(message, { status });
    case 423:
      throw new HeldError(message, { status, holder: problem.holder as string | undefined });
    default:
      throw new HoldfastError(message, { status });
  }
}

function parseObject(content: string): Json | undefined {
  try {
    const value: unknown = JSON.parse(content);
    return value && typeof value === "object" ? (value as Json) : undefined;
  } catch {
    return undefined;
  }
}
