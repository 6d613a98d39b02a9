// Requests that are sent as the process exits.
//
// After the "exit" event the event loop never runs again, and process.exit() skips "beforeExit". So a worker thread
// sends the requests while the exiting thread blocks.

import type { RequestOptions } from "node:https";
import { Worker } from "node:worker_threads";

/** A POST request, for each of `urls` in turn until one responds conclusively. */
export interface ExitRequest {
  urls: string[];
  options: RequestOptions;
  body: unknown;
}

const EXIT_TIMEOUT_MS = 5000;

// This is source text rather than a module, because a bundler would not keep a module in a file of its own.
const WORKER_SOURCE = `
  const { requests, done } = require("node:worker_threads").workerData;

  function post(url, { options, body }, timeout) {
    const protocol = require(url.startsWith("https:") ? "node:https" : "node:http");
    return new Promise((resolve) => {
      const request = protocol.request(url, { ...options, method: "POST", agent: false, timeout });
      request.on("response", (response) => resolve(response.resume().statusCode));
      request.on("timeout", () => request.destroy());
      request.on("error", () => resolve(0));
      request.end(JSON.stringify(body));
    });
  }

  async function sendRemaining() {
    while (requests.length > 0) {
      const request = requests.pop();
      for (const url of request.urls) {
        // The last daemon gets all of the remaining time.
        const timeout = url === request.urls.at(-1) ? ${EXIT_TIMEOUT_MS} : 1000;
        const status = await post(url, request, timeout);
        if ([200, 204, 410].includes(status)) break;
      }
    }
  }

  Promise.allSettled(Array.from({ length: 64 }, sendRemaining)).then(() => {
    Atomics.store(done, 0, 1);
    Atomics.notify(done, 0);
  });
`;

const sources = new Set<() => ExitRequest | undefined>();

/** When the process exits, sends the request that `source` returns, if any, unless the result is disposed first. */
export function sendAtExit(source: () => ExitRequest | undefined): Disposable {
  if (sources.size === 0) process.on("exit", sendAll);
  sources.add(source);
  return {
    [Symbol.dispose]() {
      sources.delete(source);
      if (sources.size === 0) process.off("exit", sendAll);
    },
  };
}

function sendAll(): void {
  try {
    const requests = [...sources].flatMap((source) => source() ?? []);
    if (requests.length === 0) return;
    const done = new Int32Array(new SharedArrayBuffer(4));
    // Without execArgv and env, the worker would load the application's preloaded modules.
    new Worker(WORKER_SOURCE, { eval: true, execArgv: [], env: {}, workerData: { requests, done } });
    Atomics.wait(done, 0, 0, EXIT_TIMEOUT_MS);
  } catch (error) {
    // An error would change the exit status. An asynchronous logger could no longer write.
    console.warn(`holdfast: cannot release the locks at exit, so they will expire: ${error}`);
  }
}
