// Data that the client cannot send or read fails only its own call, and never the helper process.

import assert from "node:assert/strict";
import { afterEach, beforeEach, test } from "node:test";
import { inspect } from "node:util";
import { runInNewContext } from "node:vm";
import { HoldfastError } from "holdfast-client";
import { FakeClient } from "holdfast-client/testing";

const SURROGATES = ["a\ud800", "a\udc80"];
const SEPARATORS = "a\u2028b\u2029c";
const UNENCODABLE = { name: "ConflictError", code: "unencodable" };

let locks, other, bystander;

beforeEach(async () => {
  locks = new FakeClient({ logger: { warn() {} } });
  other = new FakeClient();
  bystander = await other.acquire("bystander");
});

afterEach(async () => {
  assert.equal((await other.inspect("bystander")).holders.length, 1);
  await bystander.release();
  await Promise.all([locks.close(), other.close()]);
});

const mustNotRun = () => assert.fail("ran");
const nested = (depth) => "[".repeat(depth) + "]".repeat(depth);

/** Returns a result that is encoded as the given JSON, as it could be in another language or version of Node.js. */
function encodedAs(t, json) {
  const result = {};
  const { stringify } = JSON;
  t.mock.method(JSON, "stringify", (value) => (value === result ? json : stringify(value)));
  return result;
}

test("a result that cannot be encoded counts as done", async () => {
  const hostile = {
    toJSON() {
      throw Object.create(null);
    },
  };
  for (const [key, result] of Object.entries({ deep: JSON.parse(nested(10_001)), bigint: 1n, hostile })) {
    for (const work of [() => result, mustNotRun]) await assert.rejects(locks.once(key, work), UNENCODABLE);
  }
});

test("a result whose content JSON would lose is refused, and counts as done", async () => {
  class Receipt {
    #id = 7;
    get id() {
      return this.#id;
    }
  }
  const lossy = [new Response("paid"), new Map([[1, 2]]), new Set([1]), new Error("declined"), /a/, new Uint8Array(1)];
  for (const [i, value] of [...lossy, new Receipt(), NaN, -Infinity].entries()) {
    await assert.rejects(
      locks.once(`top/${i}`, () => value),
      { ...UNENCODABLE, message: i === 0 ? /the Response: .*holdfast-client\/fetch/ : /return plain data/ },
    );
    await assert.rejects(locks.once(`top/${i}`, mustNotRun), UNENCODABLE);
    await assert.rejects(
      locks.once(`nested/${i}`, () => [{ receipt: value }]),
      { ...UNENCODABLE, message: / at "receipt"/ },
    );
  }
  const unawaited = () => ({ receipt: Promise.resolve(7) });
  await assert.rejects(locks.once("unawaited", unawaited), { ...UNENCODABLE, message: /Promise/ });
});

test("a result whose content JSON keeps is stored", async () => {
  class Row {
    id = 7;
    save = () => {};
  }
  const result = {
    row: new Row(),
    at: new Date(0),
    url: new URL("https://example.com/"),
    missing: undefined,
    empty: [{}, Object.create(null), runInNewContext("({})"), new (class Accepted {})()],
    converted: Object.assign(new Map(), { toJSON: () => "map" }),
  };
  assert.deepEqual(await locks.once("key", () => result), JSON.parse(JSON.stringify(result)));
});

test("a result that is too deep for the helper counts as done", async (t) => {
  const result = encodedAs(t, nested(10_001));
  for (const work of [() => result, mustNotRun]) await assert.rejects(locks.once("key", work), UNENCODABLE);
});

test("a stored result is replayed however deep or long it is", async (t) => {
  const deep = encodedAs(t, nested(9000));
  const digits = encodedAs(t, "9".repeat(5000));
  for (const work of [() => deep, mustNotRun]) assert.ok(Array.isArray(await locks.once("deep", work)));
  for (const work of [() => digits, mustNotRun]) assert.equal(await locks.once("digits", work), Infinity);
});

test("text may look like the protocol", async () => {
  const name = `${SEPARATORS},"result":`;
  const result = { text: `${name}\n\r\x85\0\ud800`, result: { a: 1, result: 2 } };
  for (const work of [() => result, mustNotRun]) assert.deepEqual(await locks.once(name, work), result);
  assert.equal(await locks.withLock(name, { label: name }, (_, lease) => lease.name), name);
  await assert.rejects(locks.acquire("a\nb"), HoldfastError);
});

test("an unpaired surrogate is refused in what identifies something", async () => {
  for (const text of SURROGATES) {
    for (const call of [
      () => locks.acquire(text),
      () => locks.acquireAll(["a", text]),
      () => locks.acquire("a", { label: text }),
      () => locks.once(text, mustNotRun),
      () => locks.once("key", { payload: text }, mustNotRun),
      () => locks.runJob(text, { holdAtLeastMs: 60_000 }, mustNotRun),
      () => locks.lead(text, mustNotRun),
      () => locks.forget(text),
      () => locks.inspect(text),
      () => locks.forceRelease("a", { owner: text }),
      () => locks.adopt(text),
      async () => new FakeClient({ prefix: text }),
    ]) {
      await assert.rejects(call, { name: "TypeError", message: /invalid \w+.*surrogate/ }, String(call));
    }
  }
});

test("any text is a reason", async () => {
  for (const reason of [...SURROGATES, SEPARATORS]) {
    await locks.acquire(inspect(reason));
    assert.equal(await locks.forceRelease(inspect(reason), { reason }), 1);
  }
});

test("a number that no option can take is refused", async () => {
  for (const value of [NaN, -Infinity, 10n ** 400n, [1n]]) {
    const options = ["waitMs", "ttlMs", "holdAtLeastMs", "holdAtMostMs", "limit", "label"];
    for (const call of [
      ...options.map((option) => () => locks.acquire("a", { [option]: value })),
      () => locks.forceRelease("a", { owner: value }),
      () => locks.once("key", { retentionMs: value }, mustNotRun),
      () => locks.runJob("job", { holdAtLeastMs: 60_000, expectMs: value }, mustNotRun),
    ]) {
      await assert.rejects(call, { message: /^invalid / }, `${call} with ${inspect(value)}`);
    }
  }
  await assert.rejects(locks.forceRelease("a", { reason: 1n }), { message: /^invalid reason/ });
  for (const option of ["ttlMs", "holdAtMostMs"]) {
    await assert.rejects(locks.acquire("a", { [option]: Number.MAX_VALUE }), HoldfastError);
  }
  await locks.withLock("a", { waitMs: Number.MAX_VALUE }, () => {});
});

test("whatever the work throws propagates, and frees its lock", async () => {
  const fail = () => assert.fail("unprintable");
  const thrown = [
    new Error(`${SURROGATES[0]}${SEPARATORS}\n`),
    new Error("\0".repeat(100 << 20)), // as JSON, this exceeds the longest string
    Object.defineProperty(new Error(), "message", { get: fail }),
    { toString: fail, [inspect.custom]: fail },
    Object.create(null),
    Symbol(),
    1n,
    null,
  ];
  for (const [i, error] of thrown.entries()) {
    for (const run of [
      (work) => locks.once(`key ${i}`, { waitMs: 0 }, work),
      (work) => locks.runJob(`job ${i}`, { oncePer: "month", waitMs: 0 }, work),
    ]) {
      const propagated = await run(() => Promise.reject(error)).catch((caught) => caught === error);
      assert.ok(propagated, `error ${i}`);
      assert.ok(await run(() => true));
    }
  }
});
