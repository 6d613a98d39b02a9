// Implements the driver protocol (see ../../README.md). The argument is the path of the client's entry point.

import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createInterface } from "node:readline";

const { Client, NoEffectError } = await import(process.argv[2]);

const errorKinds = {
  HeldError: "held",
  LostError: "lost",
  UnavailableError: "unavailable",
  ConflictError: "conflict",
  HoldfastError: "rejected",
  TimeoutError: "canceled",
  NoEffectError: "thrown",
  Error: "thrown",
};

const lines = createInterface({ input: process.stdin })[Symbol.asyncIterator]();
const write = (reply = {}) => console.log(JSON.stringify(reply));
let client, lease;

const commands = {
  open({ urls, caFile, certFile, keyFile, ...options }) {
    const [ca, cert, key] = [caFile, certFile, keyFile].map((file) => file && readFileSync(file));
    client = new Client(urls, { ...options, tls: { ca, cert, key } });
  },
  async acquire({ name, cancelAfterMs, ...options }) {
    lease = await client.acquire(name, { ...options, signal: cancelAfterMs && AbortSignal.timeout(cancelAfterMs) });
    return { token: String(lease.token) };
  },
  check: () => lease.check(),
  async await_loss() {
    if (!lease.signal.aborted) await once(lease.signal, "abort");
  },
  release: () => lease.release(),
  async once({ key, ...options }) {
    const result = await client.once(key, options, (_, granted) => {
      lease = granted;
      write({ token: String(lease.token) });
      return serve();
    });
    return { result };
  },
  forget: ({ key, ...options }) => client.forget(key, options),
};

async function read() {
  const line = await lines.next();
  if (line.done) process.exit();
  const camelCase = (key) => key.replace(/_(.)/g, (_, letter) => letter.toUpperCase());
  return Object.fromEntries(Object.entries(JSON.parse(line.value)).map(([key, value]) => [camelCase(key), value]));
}

async function serve() {
  for (;;) {
    const { op, ...args } = await read();
    if (op === "return") return args.result;
    if (op === "return_unencodable") return 1n;
    if (op === "throw") throw args.noEffect ? new NoEffectError() : new Error();
    try {
      write(await commands[op](args));
    } catch (error) {
      write({ ...error, error: errorKinds[error.name] ?? error.name, message: error.message });
    }
  }
}

await serve();
