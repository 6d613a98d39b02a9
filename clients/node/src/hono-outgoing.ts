// On Node.js, a Hono handler can write to `c.env.outgoing` instead of returning a Response.

import type { ServerResponse } from "node:http";
import type { Context, Next } from "hono";
import { Recorder, send } from "./recorder.js";
import { changes, type Reply } from "./reply.js";

/** @internal Records what one handler writes to Node.js's response. */
export class Outgoing {
  readonly #c: Context;
  readonly #res: ServerResponse | undefined;
  #recorder: Recorder | undefined;
  #handled = Promise.resolve();

  constructor(c: Context) {
    this.#c = c;
    const res = c.env?.outgoing;
    this.#res = typeof res?.writeHead === "function" ? res : undefined;
  }

  /** Calls the handler. If that writes to Node.js's response, resolves to the result, and `deliver` must follow. */
  async record(next: Next): Promise<Reply | undefined> {
    const c = this.#c;
    const res = this.#res;
    if (!res) return void (await next());

    // Only a handler that asks for the response gets a recorder, which would also hold up the answer of a timeout.
    const { env } = c;
    const outerHeaders = res.getHeaders();
    const ending = Promise.withResolvers<Reply>();
    const get = () => {
      this.#recorder ??= new Recorder(res);
      ending.resolve(this.#recorder.whenEnded);
      return res;
    };
    c.env = Object.defineProperty({ ...env }, "outgoing", { get });
    let reply: Reply | undefined;
    try {
      this.#handled = next();
      await Promise.race([this.#handled, ending.promise]); // `pipeline` waits until the response has been sent
      reply = await this.#written(res);
      return reply;
    } finally {
      c.env = env;
      if (!reply) this.#stopRecording(res, changes(outerHeaders, res.getHeaders()));
    }
  }

  /** If the handler has answered through Node.js's response, sends the reply there and resolves to true. */
  async deliver(reply: Reply): Promise<boolean> {
    if (!this.#recorder) return false;
    this.#recorder.restore();
    send(this.#res!, reply);
    await this.#handled;
    return true;
  }

  async #written(res: ServerResponse): Promise<Reply | undefined> {
    const c = this.#c;
    if (!this.#recorder || (c.error && !res.writableEnded)) return undefined;
    // This header marks RESPONSE_ALREADY_SENT of @hono/node-server, which a handler may return before its first write.
    const isRaw = this.#recorder.hasHead || (c.finalized && c.res.headers.has("x-hono-already-sent"));
    return isRaw ? this.#recorder.ended(Promise.resolve()) : undefined;
  }

  /** Moves the headers that the handler has set to the Response that it has returned, so that they are stored. */
  #stopRecording(res: ServerResponse, headers: Reply["headers"]): void {
    if (!this.#recorder) return;
    const c = this.#c;
    const hasFailedMidway = this.#recorder.hasHead;
    this.#recorder.restore();
    this.#recorder = undefined;
    res.statusMessage = "";
    if (hasFailedMidway || !c.finalized) return;
    for (const [name, values] of Object.entries(headers)) {
      if (c.res.headers.has(name)) continue;
      for (const value of [values ?? []].flat()) c.header(name, String(value), { append: true });
    }
  }
}
