import { createRequire } from "node:module";
import express from "express";
import { Client } from "holdfast-client";
import { idempotent } from "holdfast-client/express";
import { addRequestId, brokenStream, call, failCommit, ROUTES, work } from "./work.mjs";

const multer = createRequire(import.meta.url)("multer"); // it has no types
const locks = new Client();
const app = express();

app.use(addRequestId, express.json(), multer().single("file"));
app.use((req, res, next) => {
  if (req.get("X-Revoked")) return res.sendStatus(403);
  if (req.get("X-Timeout")) void call("timeout").then(() => res.status(408).send("timed out"));
  next();
});

for (const [name, options] of Object.entries(ROUTES)) {
  app.post(
    `/${name}`,
    // The types of req and res must be inferred.
    idempotent(locks, { user: (req) => req.get("X-User"), ...options }, async (req, res) => {
      const { action, body } = await work(req, res);
      if (action === "throw") throw Object.assign(new Error("refused"), { status: res.statusCode, expose: true });
      if (action === "break-stream") {
        for await (const chunk of brokenStream(body)) res.write(chunk);
      }
      res.send(body);
      if (action === "fail-commit") await failCommit();
    }),
  );
}
app.listen(Number(process.env.PORT), "127.0.0.1");
