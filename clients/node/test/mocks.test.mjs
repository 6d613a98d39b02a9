// nock replaces parts of node:http for the whole process as soon as it is loaded, so this test has its own file.

import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { test } from "node:test";
import { Client } from "holdfast-client";
import { url } from "./daemon.mjs";

test("an application's HTTP mocks do not intercept the requests to a daemon", async () => {
  const { default: nock } = await import("nock");
  nock.disableNetConnect();
  await assert.rejects(fetch(url));
  assert.equal(await new Client(url).withLock(randomUUID(), { waitMs: 0 }, () => 7), 7);
});
