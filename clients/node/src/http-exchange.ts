// An exchange on the request and response of node:http, which Express, NestJS and Fastify use.

import type { IncomingMessage, ServerResponse } from "node:http";
import { setImmediate } from "node:timers/promises";
import type { Exchange, Idempotency } from "./idempotency.js";
import { Recorder, send } from "./recorder.js";
import type { Reply } from "./reply.js";

/**
 * Calls the application's handler, and resolves when that has ended. If the handler fails, it calls the recorder's
 * `discard`, and then has the framework respond to the error.
 */
type Invoke = (recorder: Recorder) => Promise<void>;

/** @internal */
export class HttpExchange implements Exchange {
  readonly method: string;
  readonly header: string;
  readonly describe: Exchange["describe"];
  readonly #req: IncomingMessage;
  readonly #res: ServerResponse;
  readonly #invoke: Invoke;
  #recorder: Recorder | undefined;
  #handled = Promise.resolve();

  constructor(req: IncomingMessage, res: ServerResponse, describe: Exchange["describe"], invoke: Invoke) {
    ({ method: this.method, header: this.header } = headOf(req));
    this.describe = describe;
    this.#req = req;
    this.#res = res;
    this.#invoke = invoke;
  }

  get isAnswered(): boolean {
    return this.#res.headersSent;
  }

  /** Answers the request, which the framework knows as `req`. Rejects with an error for the framework to handle. */
  async serve<Req extends object>(idempotency: Idempotency<Req>, req: Req): Promise<void> {
    let reply: Reply;
    try {
      reply = await idempotency.answer(req, this);
    } finally {
      this.#recorder?.restore();
    }
    send(this.#res, reply); // with no await since restore, or a handler that is still running could respond again
  }

  async handle(): Promise<Reply> {
    // A retry may accept other encodings, so only middleware that also sees the replay may compress the response.
    const { headers } = this.#req;
    const encodings = headers["accept-encoding"];
    if (encodings) headers["accept-encoding"] = "identity";
    try {
      this.#recorder = new Recorder(this.#res);
      this.#handled = this.#invoke(this.#recorder);
      return await this.#recorder.ended(this.#handled);
    } finally {
      if (encodings) headers["accept-encoding"] = encodings;
    }
  }

  async settle(reply: Reply): Promise<void> {
    // Timeout middleware answers while the handler goes on. Send its response now, but keep the key locked.
    const isRunning = await Promise.race([this.#handled.then(() => false), setImmediate(true)]);
    if (!isRunning) return;
    this.#recorder?.restore();
    send(this.#res, reply);
    await this.#handled;
  }
}

/** @internal Returns what decides whether a request passes through. */
export function headOf(req: IncomingMessage): Pick<Exchange, "method" | "header"> {
  return { method: req.method!, header: String(req.headers["idempotency-key"] ?? "") };
}

/** @internal */
export function hasBody(req: IncomingMessage): boolean {
  return "transfer-encoding" in req.headers || Number(req.headers["content-length"]) > 0;
}
