const { once } = require("node:events");
const { FakeClient } = require("testing.js"); // from NODE_PATH

async function main() {
  const locks = new FakeClient();
  const lease = await locks.acquire("smoke", { ttlMs: 1000 * Number(process.argv[2]) });
  console.log("locked");
  await once(process.stdin, "data"); // standard input now keeps the process alive until it ends
  lease.check();
  await lease.release();
  await locks.close();
  console.log("closed");
}

main();
