// Job records, which docs/guides/job-records.md describes.

import { randomUUID } from "node:crypto";
import { inspect } from "node:util";
import { now } from "./clock.js";
import { HoldfastError } from "./errors.js";
import type { HeldLease } from "./lease.js";
import type { Json } from "./network.js";
import { waitAtMost } from "./signals.js";
import { retryInBackground } from "./transport.js";

// How long a job waits for the record of its end. If the lock were released first, the run would look interrupted.
const FINISH_WAIT_MS = 1000;
const MAX_DETAIL_LENGTH = 200;
// The status if the store cannot keep records.
const NOT_IMPLEMENTED = 501;

/** Calls `work` and records it as a run of the job that has the lease's name. The record cannot fail the job. */
export async function recordRun(
  lease: HeldLease,
  expectMs: number | undefined,
  work: () => Promise<unknown>,
): Promise<void> {
  const { label, holdTime } = lease.hold.request;
  const startedAt = Date.now();
  const started = now();
  const run = {
    id: randomUUID(),
    label,
    token: String(lease.token),
    started_at: new Date(startedAt),
    expect_ms: expectMs,
    hold_at_least_ms: holdTime.atLeastMs,
    hold_at_most_ms: holdTime.atMostMs,
  };
  const finish = (failure: unknown) => {
    const outcome = failure ? { outcome: "failed", detail: detailOf(failure) } : { outcome: "succeeded" };
    const endedAt = new Date(startedAt + now() - started); // unlike Date.now, this is immune to clock steps
    return waitAtMost(FINISH_WAIT_MS, save(lease, { ...run, ...outcome, ended_at: endedAt }, true));
  };

  void save(lease, { ...run, outcome: "running" }, false); // the report of the end repeats everything
  try {
    await work();
  } catch (error) {
    await finish(lossOf(lease) ?? error ?? "the job failed");
    throw error;
  }
  await finish(lossOf(lease));
}

function lossOf(lease: HeldLease): unknown {
  return lease.hold.leases > 0 ? lease.hold.loss : undefined; // the job may have released the lock itself
}

function detailOf(failure: unknown): string {
  return (failure instanceof Error ? failure.message : inspect(failure)).slice(0, MAX_DETAIL_LENGTH);
}

async function save(lease: HeldLease, run: Json, warn: boolean): Promise<void> {
  const { session } = lease.hold;
  const body = { name: session.prefix + lease.name, run };
  const send = () => session.transport.call({ path: "/v1/jobs/record", body, background: true });
  const error = await send().then(
    () => undefined,
    (failure) => retryInBackground(failure, send),
  );
  const unsupported = error instanceof HoldfastError && error.status === NOT_IMPLEMENTED;
  if (error && warn && !unsupported) session.warn(`cannot record the run of job "${lease.name}": ${error}`);
}
