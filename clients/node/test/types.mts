// Tests of the declarations. "npm test" compiles this file, and does not run it.

import Fastify, { type FastifyRequest } from "fastify";
import type { Client } from "holdfast-client";
import { idempotent } from "holdfast-client/fastify";

type Same<A, B> = (<T>() => T extends A ? 1 : 2) extends <T>() => T extends B ? 1 : 2 ? true : false;

declare const locks: Client;
declare function work<T>(): Promise<T>;
declare function typeOf<Actual>(result: Promise<Actual>): { is<Expected>(same: Same<Actual, Expected>): void };

const order = await locks.once("key", { waitMs: 0 }, () => ({ at: new Date() }));
// @ts-expect-error: the date has become a string.
order.at.toISOString();

declare class Receipt {
  readonly id: number;
  paidAt: Date | null;
  refundedAt?: Date;
  note: string | undefined;
  details: any;
  extra: unknown;
  print(): void;
}

interface DecodedReceipt {
  readonly id: number;
  paidAt: string | null;
  refundedAt?: string;
  note: string | undefined;
  details: any;
  extra: unknown;
}

type Json = string | number | boolean | null | Json[] | { [key: string]: Json };
type Payment = { state: "paid"; id: number } | { state: "declined" };
type Nested = Date | Nested[] | { [key: string]: Nested };

typeOf(locks.once("key", work<Receipt>)).is<DecodedReceipt>(true);
typeOf(locks.once("key", work<Json>)).is<Json>(true);
typeOf(locks.once("key", work<Payment>)).is<Payment>(true);
typeOf(locks.once("key", work<any>)).is<any>(true);
typeOf(locks.once("key", work<unknown>)).is<unknown>(true);
typeOf(locks.once("key", work<void>)).is<null>(true);
typeOf(locks.once("key", work<boolean | undefined>)).is<boolean | null>(true);
typeOf(locks.once("key", work<(Date | undefined)[]>)).is<(string | null)[]>(true);
typeOf(locks.once("key", work<[number, Date]>)).is<[number, string]>(true);
typeOf(locks.once("key", work<Record<string, Date>>)).is<Record<string, string>>(true);
typeOf(locks.once("key", work<Buffer>)).is<{ type: "Buffer"; data: number[] }>(true);

type Unstorable = { "JSON cannot represent this result of once": never };
typeOf(locks.once("key", work<Map<string, number> | Set<string> | bigint>)).is<Unstorable>(true);
// @ts-expect-error: a route cannot return this.
const response: Response = await locks.once("key", work<Response>);

const user = (request: FastifyRequest) => request.ip;
Fastify().post<{ Body: { count: number } }>(
  "/",
  idempotent(locks, { user }, (request) => request.body.count),
);
typeOf(locks.withLock("name", work<Date>)).is<Date>(true);

// A recursive type must not exceed the compiler's limits.
(await locks.once("key", work<Nested>)) satisfies Json;

await locks.runJob("report", { oncePer: "day", zone: "Europe/London", waitMs: 0 }, work);
// @ts-expect-error: there is no such period.
await locks.runJob("report", { oncePer: "year" }, work);
