import { createRequire } from "node:module";
import express from "express";
import { Client } from "holdfast-client";
import { idempotent } from "holdfast-client/express";
import { addRequestId, brokenStream, call, DIRECT_ACTIONS, failCommit, ROUTES, work } from "./work.mjs";

const multer = createRequire(import.meta.url)("multer"); // it has no types
const locks = new Client();
const app = express();
app.set("env", "production"); // keeps stack traces out of responses

app.use(addRequestId, express.json(), multer().single("file"));
app.use((req, res, next) => {
  if (req.get("X-Revoked")) return res.sendStatus(403);
  if (req.get("X-Timeout")) void call("timeout").then(() => res.status(408).send("timed out"));
  next();
});

async function pay(req: express.Request, res: express.Response, next: () => void) {
  const { action, body } = await work(req, res);
  if (action in DIRECT_ACTIONS) return DIRECT_ACTIONS[action](res, body);
  if (action === "json") return res.type("json").json({ price: "5 €" });
  if (action === "throw") throw Object.assign(new Error("refused"), { status: res.statusCode, expose: true });
  if (action === "break-stream") {
    for await (const chunk of brokenStream(body)) res.write(chunk);
  }
  if (action === "fail-commit") await failCommit();
  res.send(body);
  if (action === "fail-next") next();
}

function audit() {
  throw new Error("the audit log is down");
}

app.post("/plain", (req, res, next) => pay(req, res, next).catch(next), audit); // Express 4 ignores a rejection
for (const [name, options] of Object.entries(ROUTES)) {
  app.post(
    `/${name}`,
    // The types of req and res must be inferred.
    idempotent(locks, { user: (req) => req.get("X-User"), ...options }, (req, res, next) => pay(req, res, next)),
    audit,
  );
}
app.listen(Number(process.env.PORT), "127.0.0.1");
