// A server in cluster mode for ../../files_test.go. Each request adds 1 to a file under a lock. The arguments are the
// directory of the compiled client, and the port.

import cluster from "node:cluster";
import { readFile, writeFile } from "node:fs/promises";
import { createServer } from "node:http";
import { setTimeout as sleep } from "node:timers/promises";

const { Client } = await import(`${process.argv[2]}/index.js`);
const locks = new Client();

async function count() {
  const first = await locks.once("first", { waitMs: 60_000 }, () => process.pid);
  await locks.withLock("counter", { waitMs: 60_000 }, async () => {
    const previous = Number(await readFile("counter", "utf8"));
    await sleep(1);
    await writeFile("counter", String(previous + 1));
  });
  return `${process.pid} ${first}`;
}

if (cluster.isPrimary) {
  await locks.inspect("counter"); // the primary has a helper process before it forks
  for (let i = 0; i < 4; i++) cluster.fork();
} else {
  createServer((request, response) => {
    count().then(
      (body) => response.end(body),
      (error) => response.writeHead(500).end(String(error)),
    );
  }).listen(Number(process.argv[3]), "127.0.0.1");
}
