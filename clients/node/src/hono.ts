// Support for the Idempotency-Key header in Hono.

import type { Context, Env, MiddlewareHandler } from "hono";
import type { Client } from "./client.js";
import { FetchExchange, headOf, RawReply } from "./fetch-exchange.js";
import { Outgoing } from "./hono-outgoing.js";
import { Idempotency, type IdempotentOptions } from "./idempotency.js";

export { currentRun, type IdempotentOptions, type IdempotentRun } from "./idempotency.js";

/**
 * Returns middleware that runs the rest of a route once per user and `Idempotency-Key` header, and gives a retry the
 * first response. Put it after everything that checks the caller or validates the request, and after `compress` and
 * `timeout`.
 *
 * It works like `idempotent` in `holdfast-client/fetch`, but `user` and `currentRun` take the context. The response of
 * the error handler counts as the handler's, and a replay gets the headers that earlier middleware sets.
 *
 * @throws `TypeError` or `RangeError` for an invalid argument.
 */
// eslint-disable-next-line @typescript-eslint/no-explicit-any -- as in Hono's own MiddlewareHandler
export function idempotent<E extends Env = any>(
  client: Client,
  options: IdempotentOptions<Context<E>>,
): MiddlewareHandler<E> {
  const idempotency = new Idempotency(client, options);
  if (arguments.length > 2) {
    throw new TypeError("in Hono, idempotent is middleware: call app.post(path, idempotent(client, options), handler)");
  }

  return async (c, next) => {
    if (idempotency.passesThrough(c, headOf(c.req.raw))) return next();
    const outgoing = new Outgoing(c);
    const exchange = new FetchExchange(c.req.raw, {
      outerHeaders: c.newResponse(null).headers,
      cachedBody: () => c.req.arrayBuffer(),
      async call() {
        const raw = await outgoing.record(next);
        if (raw) return new RawReply(raw);
        // Hono would make up an empty 200 here, and report the mistake only later.
        if (!c.finalized) throw new TypeError("the handler has not responded: return a Response");
        return c.res;
      },
    });
    const reply = await idempotency.answer(c, exchange);
    if (await outgoing.deliver(reply)) return;
    c.res = undefined; // or Hono would copy the headers of the response that this one replaces
    c.res = exchange.toResponse(reply);
  };
}
