import type { OutgoingHttpHeader, OutgoingHttpHeaders, ServerResponse } from "node:http";
import { finished } from "node:stream";

/** The headers that would be wrong for another body. */
export const BODY_HEADERS = ["content-length", "content-encoding", "content-disposition", "etag"];

// A handler that has returned may still respond from a callback, or may have given up because its client has gone.
// Nothing tells the two apart, so it gets this long once the connection has closed.
const ABANDON_MS = 300_000;

/** A response. It has only the headers that differ from those of earlier middleware, and null for a removed one. */
export interface Reply {
  status: number;
  headers: Record<string, OutgoingHttpHeader | null>;
  body: Buffer;
}

/** Buffers what is written to a response, from its construction until `restore`. */
export class Recorder {
  readonly #res: ServerResponse;
  readonly #onEnd: () => void;
  readonly #methods: Partial<ServerResponse>;
  readonly #outerHeaders: OutgoingHttpHeaders;
  readonly #outerListeners: number;
  #status = 0; // until the first write
  #chunks: Buffer[] = [];
  #reply: Reply | undefined; // once the response has ended
  #discarded = false;
  #restored = false;
  #wake = () => {};

  constructor(res: ServerResponse, onEnd: () => void) {
    const { writeHead, flushHeaders, write, end } = res;
    this.#res = res;
    this.#onEnd = onEnd;
    this.#methods = { writeHead, flushHeaders, write, end };
    this.#outerHeaders = JSON.parse(JSON.stringify(res.getHeaders())); // jsdom has no structuredClone
    this.#outerListeners = res.listenerCount("finish");
    Object.assign(res, {
      writeHead: this.#writeHead.bind(this),
      flushHeaders() {},
      write: this.#write.bind(this),
      end: this.#end.bind(this),
    });
    // Otherwise, a handler that responds and then calls next would get Express's 404.
    for (const name of ["headersSent", "writableEnded"]) {
      Object.defineProperty(res, name, { configurable: true, get: () => this.#reply !== undefined });
    }
  }

  /** The response, if it has ended. */
  get reply(): Reply | undefined {
    return this.#reply;
  }

  /** Whether the handler may be waiting for its response to be sent, as `pipeline` and `sendFile` do. */
  get awaitsDelivery(): boolean {
    return this.#res.listenerCount("finish") > this.#outerListeners;
  }

  /** Drops what has been written, if anything. The response that replaces it is a server error, whatever it says. */
  discard(): void {
    if (!this.#status) return;
    if (this.#restored) {
      this.#reply &&= { ...this.#reply, status: 500 }; // it has been sent, but must not be stored
      return;
    }
    this.#status = 0;
    this.#chunks = [];
    this.#reply = undefined;
    this.#discarded = true;
    for (const name of [...BODY_HEADERS, "location"]) this.#res.removeHeader(name);
  }

  /** Resolves to the response once it has ended, or rejects if it has been abandoned. */
  async ended(): Promise<Reply> {
    while (!this.#reply) {
      let timer: NodeJS.Timeout | undefined;
      let stopWatching = () => {};
      await new Promise<void>((resolve, reject) => {
        this.#wake = resolve;
        stopWatching = finished(this.#res, () => {
          timer = setTimeout(reject, ABANDON_MS, new Error("the handler never ended its response"));
        });
      });
      stopWatching();
      clearTimeout(timer);
    }
    return this.#reply;
  }

  /** Gives the response its own methods and its earlier headers back. */
  restore(): void {
    if (this.#restored) return;
    this.#restored = true;
    const res = this.#res;
    Object.assign(res, this.#methods);
    Reflect.deleteProperty(res, "headersSent");
    Reflect.deleteProperty(res, "writableEnded");
    if (!res.headersSent) setHeaders(res, changes(res.getHeaders(), this.#outerHeaders));
  }

  #writeHead(status: number, ...rest: unknown[]): ServerResponse {
    this.#res.statusCode = status;
    const headers = rest.find((arg) => typeof arg === "object") ?? {};
    if (Array.isArray(headers)) {
      for (let i = 0; i < headers.length; i += 2) this.#res.appendHeader(headers[i], headers[i + 1]);
    } else {
      setHeaders(this.#res, headers as Reply["headers"]);
    }
    return this.#res;
  }

  #write(...args: unknown[]): boolean {
    this.#append(args[0], args[1]);
    const callback = args.at(-1);
    if (typeof callback === "function") process.nextTick(callback);
    return true;
  }

  #end(...args: unknown[]): ServerResponse {
    this.#write(...args);
    if (!this.#reply) {
      const headers = changes(this.#outerHeaders, this.#res.getHeaders());
      this.#reply = { status: this.#status, headers, body: Buffer.concat(this.#chunks) };
      this.#onEnd();
      this.#wake();
    }
    return this.#res;
  }

  #append(chunk: unknown, encoding: unknown): void {
    const { statusCode } = this.#res;
    // A commit has failed after the response was written, or a stream has broken, which NestJS reports as 400.
    if (statusCode >= 400 && statusCode !== this.#status && this.#status < 500) this.discard();
    this.#status ||= this.#discarded ? Math.max(statusCode, 500) : statusCode;
    if (typeof chunk === "string") {
      this.#chunks.push(Buffer.from(chunk, typeof encoding === "string" ? (encoding as BufferEncoding) : "utf8"));
    } else if (chunk instanceof Uint8Array) {
      this.#chunks.push(Buffer.from(chunk));
    }
  }
}

/** Sends a reply, unless something else has already answered, as timeout middleware does. */
export function send(res: ServerResponse, { status, headers, body }: Reply): void {
  if (res.headersSent) return;
  res.statusCode = status;
  res.statusMessage = ""; // it may be that of a response that was replaced
  setHeaders(res, headers);
  res.end(body);
}

function setHeaders(res: ServerResponse, headers: Reply["headers"]): void {
  for (const [name, value] of Object.entries(headers)) {
    if (value === null) res.removeHeader(name);
    else res.setHeader(name, value);
  }
}

function changes(before: OutgoingHttpHeaders, after: OutgoingHttpHeaders): Reply["headers"] {
  const names = Object.keys({ ...before, ...after }).filter((name) => String(before[name]) !== String(after[name]));
  return Object.fromEntries(names.map((name) => [name, after[name] ?? null]));
}
