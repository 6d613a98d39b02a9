// Adds one job for each customer on the command line to the queue of the recipe for BullMQ.

import { Queue } from "bullmq";

const queue = new Queue("sync", { connection: { url: process.env.REDIS_URL } });
for (const customerId of process.argv.slice(2)) await queue.add("sync", { customerId });
await queue.close();
