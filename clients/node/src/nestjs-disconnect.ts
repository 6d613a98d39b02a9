// NestJS 12 drops an Observable's result and a file's stream once it sees that the client has gone. The work has been
// done by then, so its response must still be recorded, or a retry would do it again.

import type { IncomingMessage } from "node:http";
import type { Socket } from "node:net";
import type { Readable } from "node:stream";

/** @internal Makes the request's connection look open to NestJS, until the result is disposed. */
export function hideDisconnect(req: IncomingMessage): Disposable {
  const { socket } = req;
  const view: Socket = new Proxy(socket, {
    get(_, key) {
      if (key === "destroyed") return false;
      if (key === "once") return once;
      const value: unknown = Reflect.get(socket, key);
      return typeof value === "function" && key !== "constructor" ? (value.bind(socket) as unknown) : value;
    },
  });
  function once(event: string, listener: () => void): Socket {
    if (event !== "close") socket.once(event, listener);
    return view;
  }
  req.socket = view;
  return { [Symbol.dispose]: () => void (req.socket = socket) };
}

/** @internal If `result` is a `StreamableFile`, postpones the closing of its stream on a disconnect until `cleanup`. */
export function keepFileOpen(result: unknown, socket: Socket, cleanup: DisposableStack): void {
  if (!isStreamableFile(result)) return;
  const stream = result.getStream();
  const destroy = stream.destroy.bind(stream);
  stream.destroy = (error) => {
    if (error || stream.readableEnded || !socket.destroyed || cleanup.disposed) return destroy(error);
    return cleanup.adopt(stream, () => void destroy());
  };
}

function isStreamableFile(value: unknown): value is { getStream(): Readable } {
  return typeof value === "object" && value !== null && "getStream" in value && "errorHandler" in value;
}
