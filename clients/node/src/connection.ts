// Streams, `res.sendFile` and NestJS stop producing a response once they see that the client has gone. The work is
// done by then, so the response must still be recorded, or a retry would do it again. This module postpones the news.

import { EventEmitter } from "node:events";
import { ServerResponse } from "node:http";
import type { Http2Stream } from "node:http2";
import { Socket } from "node:net";

/** Makes a response's connection look open, from its construction until `reveal`. */
export class HiddenDisconnect {
  readonly #undo = new DisposableStack();
  readonly #closing = Promise.withResolvers<void>();
  /** Resolves once the response has really been closed, if that is before `reveal`. */
  readonly whenClosed = this.#closing.promise;

  /** `limitMs` is how long a disconnect stays hidden at most, because a handler may be waiting for it. */
  constructor(res: ServerResponse, limitMs: number) {
    const postponed: string[] = [];
    const postpone = (event: string) => {
      postponed.push(event);
      if (event !== "close") return;
      this.#closing.resolve();
      this.#undo.adopt(setTimeout(() => this.reveal(), limitMs).unref(), clearTimeout);
    };
    this.#undo.defer(() => process.nextTick(() => postponed.forEach((event) => res.emit(event))));
    const { stream } = res as { stream?: Http2Stream };
    if (stream ? stream.destroyed : res.closed) {
      res.removeAllListeners("close"); // these have been called already
      postpone("close");
    }

    // On HTTP/2, a disconnect also emits "finish".
    const { emit, req, socket } = res;
    this.#shadow(res, "emit", (...args: Parameters<typeof emit>) =>
      (args[0] === "close" || args[0] === "finish") && !this.#undo.disposed ? postpone(args[0]) : emit.apply(res, args),
    );
    for (const name of ["destroyed", "closed", "_closed"]) this.#shadow(res, name, false);
    if (stream) this.#shadow(res, "stream", openView(stream));

    // HTTP/2 and test doubles have no socket of their own.
    if (!(res instanceof ServerResponse && req.socket instanceof Socket)) return;
    const view = views.getOrInsertComputed(req.socket, (real) => new SocketView(real));
    this.#undo.use(view.keepOpen());
    this.#shadow(req, "socket", view.proxy);
    if (socket) this.#shadow(res, "socket", view.proxy);
  }

  /** Restores the real state, and emits the events that were postponed. */
  reveal(): void {
    this.#undo.dispose();
  }

  /** Gives a property a fixed value. What is assigned to it meanwhile takes effect in `reveal`. */
  #shadow(target: object, name: string, value: unknown): void {
    const original = Object.getOwnPropertyDescriptor(target, name);
    const assigned = {};
    Object.defineProperty(target, name, {
      configurable: true,
      get: () => value,
      set: (later) => Reflect.set(assigned, name, later),
    });
    this.#undo.defer(() => {
      if (original) Object.defineProperty(target, name, original);
      else Reflect.deleteProperty(target, name);
      Object.assign(target, assigned);
    });
  }
}

// The requests of a connection share a view, because libraries add one listener for each socket that they see.
const views = new WeakMap<Socket, SocketView>();

const LISTENER_METHODS = ["on", "once", "addListener"] as const;

/** A stand-in for a socket. The socket itself must not be changed, because Node.js acts on its state. */
class SocketView {
  readonly proxy: Socket;
  readonly #socket: Socket;
  readonly #postponed = new EventEmitter(); // has the listeners for "error" and "close"
  #users = 0;

  constructor(socket: Socket) {
    this.#socket = socket;
    this.proxy = new Proxy(socket, { get: (_, key) => this.#get(key) });
    socket.once("close", () => this.#notify());
    socket.on("removeListener", (event, listener) => this.#postponed.off(event, listener));
  }

  /** Makes the socket look open until the result is disposed. */
  keepOpen(): Disposable {
    this.#users++;
    return {
      [Symbol.dispose]: () => {
        this.#users--;
        process.nextTick(() => this.#notify());
      },
    };
  }

  #get(key: PropertyKey): unknown {
    if (this.#users > 0 && key === "destroyed") return false;
    if (this.#users > 0 && key === "writable") return true;
    const method = LISTENER_METHODS.find((name) => name === key);
    if (method) {
      return (event: string, listener: () => void) => {
        if (event === "error" || event === "close") {
          this.#postponed[method](event, listener);
          // After the response, `req.socket` is the real socket again, and `off` must find the listener there. It finds
          // a wrapper by its property `listener`, as it does for `once`.
          this.#socket.on(
            event,
            Object.assign(() => {}, { listener }),
          );
        } else {
          (this.#socket as EventEmitter)[method](event, listener);
        }
        return this.proxy;
      };
    }
    return boundMember(this.#socket, key);
  }

  #notify(): void {
    const { closed, errored } = this.#socket;
    if (this.#users > 0 || !closed) return;
    if (errored && this.#postponed.listenerCount("error") > 0) this.#postponed.emit("error", errored);
    this.#postponed.emit("close", errored !== null);
    this.#postponed.removeAllListeners();
  }
}

/** Returns a stand-in for an HTTP/2 stream, which looks open. */
function openView(stream: Http2Stream): Http2Stream {
  return new Proxy(stream, { get: (_, key) => key !== "destroyed" && key !== "closed" && boundMember(stream, key) });
}

/** Reads a property. A method is bound to its object, so that it never sees the stand-in. */
function boundMember(target: object, key: PropertyKey): unknown {
  const value: unknown = Reflect.get(target, key);
  return typeof value === "function" && key !== "constructor" ? value.bind(target) : value;
}
