const { Client } = require("holdfast-client");

const locks = new Client(process.env.HOLDFAST_STORE, { timeoutMs: 60_000 });
locks.withLock("tarballs", { waitMs: 0 }, () => {});
