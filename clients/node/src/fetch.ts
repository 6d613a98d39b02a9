// Support for the Idempotency-Key header in a handler from Request to Response, as in Next.js or Bun.

import type { Client } from "./client.js";
import { FetchExchange, headOf } from "./fetch-exchange.js";
import { checkHandler, Idempotency, type IdempotentOptions } from "./idempotency.js";

export { currentRun, type IdempotentOptions, type IdempotentRun } from "./idempotency.js";

/**
 * Wraps a handler, so that it runs once per user and `Idempotency-Key` header, and a retry gets the first response. It
 * has the options and the responses of `idempotent` in `holdfast-client/express`, and passes on any further arguments.
 * A replay skips the handler, so check the caller's permissions in `user`, or before this wrapper.
 *
 * The request and the response are buffered, and a retry must have the same body, byte for byte, apart from the
 * boundary of a form. If the handler throws, the wrapper rejects with that error, and a retry runs the handler again.
 *
 * @throws `TypeError` or `RangeError` for an invalid argument. The wrapper rejects with `TypeError` before the handler
 * runs if its first argument is not a `Request`, or if the body has been read.
 */
export function idempotent<Req extends Request = Request, Rest extends unknown[] = []>(
  client: Client,
  options: IdempotentOptions<Req>,
  handler: (request: Req, ...rest: Rest) => Response | Promise<Response>,
): (request: Req, ...rest: Rest) => Promise<Response> {
  const idempotency = new Idempotency(client, options);
  checkHandler(handler);

  return async (request, ...rest) => {
    if (typeof request?.clone !== "function") {
      throw new TypeError("the first argument is not a Request: use holdfast-client/hono, /express or /fastify there");
    }
    const call = () => handler(request, ...rest);
    if (idempotency.passesThrough(request, headOf(request))) return call();
    const exchange = new FetchExchange(request, { call });
    return exchange.toResponse(await idempotency.answer(request, exchange));
  };
}
