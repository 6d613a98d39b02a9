// nock replaces parts of node:http for the whole process as soon as it is loaded, so this test has its own file.

import assert from "node:assert/strict";
import { once } from "node:events";
import { mkdtemp, rm } from "node:fs/promises";
import { createServer } from "node:http";
import { createConnection } from "node:net";
import os from "node:os";
import { test } from "node:test";
import nock from "nock";
import { HttpNetwork } from "../dist/network.js";

test("an application's HTTP mocks do not intercept the requests to a private daemon", async (t) => {
  const directory = await mkdtemp(`${os.tmpdir()}/holdfast-`);
  const path = `${directory}/socket`;
  const server = createServer((_, response) => response.end('{"from":"the daemon"}'));
  await once(server.listen(path), "listening");
  t.after(async () => {
    server.close().closeAllConnections();
    await rm(directory, { recursive: true });
  });

  nock.disableNetConnect();
  const network = new HttpNetwork({ urls: [path], secret: () => "", hint: "" }, createConnection);
  const response = await network.send(path, { path: "/", body: {}, timeoutMs: 60_000 });
  assert.deepEqual(response, { from: "the daemon" });
});
