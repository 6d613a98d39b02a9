// Connections to a private daemon. They are plain sockets, because node:http would take about half of the
// application's CPU time for a lock.

import type { IpcNetConnectOpts, Socket } from "node:net";
import { inBackground } from "./context.js";
import { IDLE_TIMEOUT_MS, type PendingRequest, type Pool } from "./pool.js";
import { type Response, ResponseReader } from "./response.js";

// As in node:http.
const MAX_IDLE_CONNECTIONS = 256;

// Reading into this costs less than a stream's "data" events. All sockets share it, so each read is copied at once.
const readBuffer = Buffer.alloc(64 << 10);

/** The daemon had closed a reused connection, and so did not receive the request. */
export class StaleConnectionError extends Error {}

/** A pool whose endpoints are the paths of Unix sockets. */
export class SocketPool implements Pool {
  readonly #connect: (options: IpcNetConnectOpts) => Socket;
  readonly #all = new Set<Connection>();
  readonly #idle: Connection[] = []; // the latest comes last; some may have been closed since

  /** If `connect` throws, `request` throws that error. */
  constructor(connect: (options: IpcNetConnectOpts) => Socket) {
    this.#connect = connect;
  }

  request(socketPath: string, path: string, data: string | undefined, background: boolean): PendingRequest {
    const connection = this.#take(socketPath) ?? inBackground(() => this.#open(socketPath));
    return connection.send(formatRequest(path, data), background);
  }

  destroy(): void {
    for (const connection of this.#all) connection.close();
  }

  #take(socketPath: string): Connection | undefined {
    for (;;) {
      const connection = this.#idle.pop();
      if (!connection) return undefined;
      // Another path is that of a daemon that has been replaced.
      if (connection.open && connection.socketPath === socketPath) return connection;
      connection.close();
    }
  }

  #put(connection: Connection): void {
    if (this.#idle.length < MAX_IDLE_CONNECTIONS) {
      this.#idle.push(connection);
    } else {
      connection.close();
    }
  }

  #open(socketPath: string): Connection {
    const callback = (count: number, buffer: Uint8Array) => {
      connection.receive(Buffer.from(buffer.subarray(0, count)));
      return true; // false would pause the socket
    };
    const socket = this.#connect({ path: socketPath, onread: { buffer: readBuffer, callback } });
    const connection: Connection = new Connection(socket, socketPath, () => this.#put(connection));
    this.#all.add(connection);
    socket.on("close", () => this.#all.delete(connection));
    return connection;
  }
}

function formatRequest(path: string, data: string | undefined): string {
  if (!data) return `GET ${path} HTTP/1.1\r\nHost: localhost\r\n\r\n`;
  return (
    `POST ${path} HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\n` +
    `Content-Length: ${Buffer.byteLength(data)}\r\n\r\n${data}`
  );
}

interface InFlight {
  readonly reader: ResponseReader;
  resolve(response: Response): void;
  reject(error: Error): void;
}

/** Carries one request at a time. */
class Connection {
  readonly socketPath: string;
  readonly #socket: Socket;
  readonly #onIdle: () => void;
  #inFlight: InFlight | undefined;
  #reused = false;

  /** The caller passes the socket's input to `receive`. `onIdle` is called whenever another request can be sent. */
  constructor(socket: Socket, socketPath: string, onIdle: () => void) {
    this.socketPath = socketPath;
    this.#socket = socket;
    this.#onIdle = onIdle;
    socket.on("end", () => this.receive(undefined));
    socket.on("error", (error: NodeJS.ErrnoException) => {
      const stale = this.#reused && error.code === "EPIPE";
      this.close(stale ? new StaleConnectionError() : error);
    });
    socket.setTimeout(IDLE_TIMEOUT_MS);
    socket.on("timeout", () => {
      if (!this.#inFlight) this.close(); // a request has its own time limit
    });
  }

  get open(): boolean {
    return this.#socket.readyState === "open";
  }

  send(request: string, background: boolean): PendingRequest {
    const response = new Promise<Response>((resolve, reject) => {
      this.#inFlight = { reader: new ResponseReader(), resolve, reject };
    });
    if (background) {
      this.#socket.unref();
    } else {
      this.#socket.ref();
    }
    this.#socket.write(request);

    // Once the response is complete, the connection may be carrying another request.
    const inFlight = this.#inFlight;
    return {
      response,
      isConnected: () => this.#inFlight === inFlight && this.open,
      destroy: (error) => {
        if (this.#inFlight === inFlight) this.close(error);
      },
    };
  }

  /** Closes the socket, and rejects the request that is in flight, if any. */
  close(error?: Error): void {
    this.#socket.destroy();
    this.#inFlight?.reject(error ?? new Error("the client closed the connection"));
    this.#inFlight = undefined;
  }

  /** Takes the next bytes, or undefined at the end of the connection. */
  receive(data: Buffer | undefined): void {
    if (!this.#inFlight) return this.close();
    const { reader, resolve } = this.#inFlight;
    let response: Response | undefined;
    try {
      response = data ? reader.feed(data) : reader.end();
    } catch (error) {
      return this.close(error as Error);
    }
    if (!response) return;

    this.#inFlight = undefined;
    resolve(response);
    // A daemon may reject a large body before it has read all of it. The next request would wait behind the rest.
    const uploading = this.#socket.writableLength > 0;
    if (uploading || !reader.keepAlive) return this.close();
    this.#reused = true;
    this.#socket.unref();
    this.#onIdle();
  }
}
