// The helper process, `holdfast --stdio`, which waits for locks, renews them and talks to the store. See
// https://github.com/holdfast-go/holdfast/blob/main/docs/development/helper-protocol.md.

import * as childProcess from "node:child_process";
import type { Socket } from "node:net";
import { Call } from "./call.js";
import { clearInterval, now, setImmediate, setInterval } from "./clock.js";
import { inBackground } from "./context.js";
import { findProgram, forbiddenProgram, missingProgram, wrongProgram } from "./program.js";
import { type Failure, type Json, type Message, refusal } from "./protocol.js";

// An application's tests may mock `spawn` later on, and the helper must still be started by the real one.
const { spawn } = childProcess;

export const HEARTBEAT_MS = 500;
const MAX_SILENCE_MS = 10_000;
const MAX_START_MS = 60_000;
// The errors of spawn that mean that the host is short of something, so that a later attempt may succeed.
const TEMPORARY_ERRORS = ["EAGAIN", "EMFILE", "ENFILE", "ENOMEM"];
// The exit status of a Go program that cannot get a thread or memory, which may pass too.
const GO_RUNTIME_FAILURE = 2;

let current: Helper | undefined;
let lastCallId = 0;

/** A client, as far as the helper knows it. */
interface Warner {
  warn(message: string): void;
}

/** One run of the helper process, which all clients in this thread share. */
export class Helper {
  /** Resolves when the process has exited. */
  readonly exited: Promise<void>;
  readonly #program = findProgram();
  // The open clients, by their numbers. An application may make one for each request, and never close it.
  readonly #clients = new Map<number, WeakRef<Warner>>();
  readonly #finalizer = new FinalizationRegistry((number: number) => this.#clients.delete(number));
  readonly #calls = new Map<number, Call>(); // those that have not had their `done`
  readonly #heartbeat = setInterval(() => this.#tick(), HEARTBEAT_MS).unref();
  #openClients = 0; // including those that have been garbage collected, so that the next one finds a helper
  #process: childProcess.ChildProcess | undefined;
  #ready = false; // its first line has arrived
  #silenceMs = 0;
  #partialLine = "";
  #unsent = "";
  #flushIsScheduled = false;
  #pingIsDue = true;

  /** Returns the running helper, and starts one if there is none. A failure to start fails the calls later. */
  static get(): Helper {
    current ??= inBackground(() => new Helper());
    return current;
  }

  private constructor() {
    process.on("beforeExit", this.#beforeExit);
    this.exited = new Promise((resolve) => {
      try {
        this.#spawn().on("close", () => resolve());
      } catch (error) {
        // Node.js emits the common errors of spawn, but throws the others. The caller has yet to add its call.
        setImmediate(() => this.#onSpawnError(error as Error));
        resolve();
      }
    });
  }

  /** Whether the helper takes further calls. */
  get running(): boolean {
    return current === this;
  }

  /** Adds a client, which keeps the helper running until it is removed. It can still be garbage collected. */
  addClient(number: number, client: Warner): void {
    this.#openClients++;
    this.#clients.set(number, new WeakRef(client));
    this.#finalizer.register(client, number);
  }

  removeClient(number: number): void {
    this.#openClients--;
    this.#clients.delete(number);
    this.#stopIfUnused();
  }

  /** Returns a new call, whose request the caller must send. Successive calls have successive IDs. */
  newCall(isRun: boolean, onDone: (call: Call) => void): Call {
    lastCallId++;
    const call = new Call(this, lastCallId, isRun, onDone);
    this.#calls.set(call.id, call);
    return call;
  }

  /** Sends a message, or its JSON. All those of one turn of the event loop share a write. */
  send(message: Json | string): void {
    if (!this.running) return;
    this.#unsent += toLine(message);
    this.#scheduleFlush();
  }

  #spawn(): childProcess.ChildProcess {
    // In a process group of its own, the helper outlasts a Ctrl-C, so that the application can still release its locks.
    const helper = spawn(this.#program, ["--stdio"], {
      detached: true,
      windowsHide: true,
      stdio: ["pipe", "pipe", "inherit"],
    });
    helper.on("error", (error) => this.#onSpawnError(error));
    if (!helper.pid) return helper; // "error" follows

    this.#process = helper;
    // Unlike "exit", this event comes after the last line.
    helper.on("close", (status, signal) => this.#onExit(status, signal));
    helper.stdin.on("error", () => {}); // the helper has died, so "close" follows
    helper.stdout.on("error", () => {});
    helper.stdout.setEncoding("utf8").on("data", (text: string) => this.#read(text));
    for (const handle of [helper, helper.stdin as Socket, helper.stdout as Socket]) {
      handle.unref?.(); // Bun's pipes have no such method
    }
    return helper;
  }

  #scheduleFlush(): void {
    if (this.#flushIsScheduled) return;
    this.#flushIsScheduled = true;
    setImmediate(() => {
      this.#flushIsScheduled = false;
      this.#flush();
    });
  }

  #flush(): void {
    if (!this.#ready || !this.running) return;
    // A fresh reading of the clock goes first. From it, the helper learns how long the requests have been delayed.
    if (this.#pingIsDue && this.#calls.size > 0) {
      this.#pingIsDue = false;
      this.#unsent = toLine(ping()) + this.#unsent;
    }
    if (this.#unsent === "") return;
    this.#process!.stdin!.write(this.#unsent);
    this.#unsent = "";
  }

  #read(text: string): void {
    if (!this.running) return;
    this.#silenceMs = 0;
    // Only the new text is searched, so a line that takes many reads costs no more than one that does not.
    const lines = text.split("\n");
    lines[0] = this.#partialLine + lines[0];
    this.#partialLine = lines.pop()!;
    for (const line of lines) {
      const message = parseLine(line);
      if (!message) return this.#kill(wrongProgram(this.#program, "wrote a line that is not JSON"));
      this.#ready = true;
      this.#dispatch(message);
    }
    // This runs after the callers that have just been resumed, so their next lines need not wait for another turn.
    this.#scheduleFlush();
    this.#stopIfUnused();
  }

  #dispatch(message: Message): void {
    if (message.event === "ping") return;
    if (message.event === "log") return this.#recipient(message.client)?.warn(message.message);
    const call = this.#calls.get(message.id);
    if (message.event === "done") this.#calls.delete(message.id);
    call?.receive(message);
  }

  /** Clients with equal settings share their warnings, and the one that the helper names may have been collected. */
  #recipient(number: number): Warner | undefined {
    const named = this.#clients.get(number)?.deref();
    if (named) return named;
    for (const reference of this.#clients.values()) {
      const other = reference.deref();
      if (other) return other;
    }
    return undefined;
  }

  #tick(): void {
    this.#pingIsDue = true;
    if (this.#calls.size === 0) return;
    // Counting ticks, unlike reading the clock, does not blame the helper for a blocked event loop.
    this.#silenceMs += HEARTBEAT_MS;
    this.#flush();
    const time = now();
    for (const call of this.#calls.values()) call.observer?.tick(time);

    const limitMs = this.#ready ? MAX_SILENCE_MS : MAX_START_MS;
    if (this.#silenceMs > limitMs)
      this.#onSilence(`the helper process has not responded for ${limitMs / 1000} seconds`);
  }

  /** Fails the calls that have nothing to lose. The helper may yet recover, so it is killed only if that is all. */
  #onSilence(message: string): void {
    const failure = refusal(message, "silent");
    const time = now();
    let hasValidLease = false;
    for (const call of [...this.#calls.values()]) {
      const isStoringOutcome = call.isRun && call.phase === "ending";
      if ((call.phase === "working" || isStoringOutcome) && time < call.deadline) {
        hasValidLease = true;
      } else if (call.phase !== "working") {
        call.cancel();
        this.#fail(call, failure);
      }
    }
    if (hasValidLease) return;
    this.#warn(`${message}, and was killed`);
    this.#kill(failure);
  }

  #onSpawnError({ code = "", message }: NodeJS.ErrnoException): void {
    if (TEMPORARY_ERRORS.includes(code)) {
      this.#onDeath(`could not be started: ${message}`);
    } else if (code === "ENOENT" || code === "EACCES") {
      this.#stop(missingProgram());
    } else if (code === "ERR_ACCESS_DENIED") {
      this.#stop(forbiddenProgram());
    } else {
      this.#stop(wrongProgram(this.#program, `could not be started (${message})`));
    }
  }

  #onExit(status: number | null, signal: string | null): void {
    if (signal) {
      this.#onDeath(`was killed by ${signal}`);
    } else if (this.#ready || status === GO_RUNTIME_FAILURE) {
      this.#onDeath(`exited with status ${status}`);
    } else {
      this.#stop(wrongProgram(this.#program, `exited with status ${status} before it was ready`));
    }
  }

  #onDeath(how: string): void {
    if (!this.running) return; // it was told to exit
    const message = `the helper process ${how}`;
    this.#stop(refusal(message, "died"));
    this.#warn(message);
  }

  readonly #beforeExit = () => {
    for (const call of this.#calls.values()) call.observer?.beforeExit?.();
  };

  #warn(message: string): void {
    for (const client of this.#clients.values()) client.deref()?.warn(message);
  }

  #fail(call: Call, error: Failure): void {
    this.#dispatch({ event: "done", id: call.id, error });
  }

  #stopIfUnused(): void {
    if (this.#openClients === 0 && this.#calls.size === 0) this.#stop();
  }

  #kill(failure: Failure): void {
    this.#process?.kill("SIGKILL");
    this.#stop(failure);
  }

  /** Makes the helper exit, and fails any open calls. The next call starts another. */
  #stop(failure?: Failure): void {
    if (!this.running) return;
    current = undefined;
    clearInterval(this.#heartbeat);
    process.off("beforeExit", this.#beforeExit);
    this.#process?.stdin?.destroy();
    if (!failure) return;
    for (const call of this.#calls.values()) this.#fail(call, failure);
  }
}

function ping(): Json {
  return { op: "ping", now_ms: Math.floor(now()) };
}

function toLine(message: Json | string): string {
  return (typeof message === "string" ? message : JSON.stringify(message)) + "\n";
}

function parseLine(line: string): Message | undefined {
  try {
    return JSON.parse(line);
  } catch {
    return undefined;
  }
}
