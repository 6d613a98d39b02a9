import { Client } from "holdfast-client";

const locks = new Client(process.env.HOLDFAST_STORE, { timeoutMs: 60_000 });
await locks.withLock("tarballs", { waitMs: 0 }, () => {});
