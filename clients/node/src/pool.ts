// Connections to shared daemons. TLS and proxies may be in between, so these use node:http.

import * as http from "node:http";
import * as https from "node:https";
import { text } from "node:stream/consumers";
import { urlToHttpOptions } from "node:url";
import type { Address } from "./address.js";
import type { Response } from "./response.js";

export const IDLE_TIMEOUT_MS = 60_000;

/** Keeps connections for reuse. An idle one does not keep the process alive. */
export interface Pool {
  /**
   * Sends a POST with the JSON in `data`, or else a GET, to the daemon at `endpoint`. The path must be percent-encoded.
   * A `background` request does not keep the process alive.
   */
  request(endpoint: string, path: string, data: string | undefined, background: boolean): PendingRequest;
  /** Closes all connections, including those in use. A later request opens a new one. */
  destroy(): void;
}

export interface PendingRequest {
  readonly response: Promise<Response>;
  /** Reports whether the request has an open connection. */
  isConnected(): boolean;
  /** Closes the connection and rejects the response, unless that is complete. */
  destroy(error: Error): void;
}

/** A pool whose endpoints are URLs. It avoids the global agents, which may have a proxy or a connection limit. */
export class AgentPool implements Pool {
  readonly #address: Address;
  readonly #http: http.Agent;
  readonly #https: https.Agent;

  constructor(address: Address) {
    const options = { keepAlive: true, maxSockets: Infinity, timeout: IDLE_TIMEOUT_MS };
    this.#address = address;
    this.#http = new http.Agent(options);
    this.#https = new https.Agent({ ...address.tls, ...options });
  }

  request(url: string, path: string, data: string | undefined, background: boolean): PendingRequest {
    const request = this.#open(data ? "POST" : "GET", url + path);
    if (background) request.on("socket", (socket) => socket.unref());
    return {
      response: complete(request, data),
      isConnected: () => request.socket?.readyState === "open",
      destroy: (error) => request.destroy(error),
    };
  }

  destroy(): void {
    this.#http.destroy();
    this.#https.destroy();
  }

  #open(method: string, url: string): http.ClientRequest {
    const secret = this.#address.secret();
    const headers = { "content-type": "application/json", ...(secret && { authorization: `Bearer ${secret}` }) };
    // Node.js copies the options several times, so each one has a cost, and it turns a URL into a dozen.
    const { protocol, hostname, port, path } = urlToHttpOptions(new URL(url));
    const options = { hostname, port, method, path, headers };
    if (protocol === "https:") return https.request({ agent: this.#https, ...options });
    return http.request({ agent: this.#http, ...options });
  }
}

/** Sends the body of a request, and reads its response. */
async function complete(request: http.ClientRequest, data: string | undefined): Promise<Response> {
  const message = await new Promise<http.IncomingMessage>((resolve, reject) => {
    request.on("response", resolve).on("error", reject).end(data);
  });
  return {
    status: message.statusCode!,
    contentType: message.headers["content-type"],
    warning: message.headers["holdfast-warning"]?.toString(),
    content: await text(message),
  };
}
