import { type Context, Hono } from "hono";
import { HTTPException } from "hono/http-exception";
import { validator } from "hono/validator";
import { Client } from "holdfast-client";
import { idempotent } from "holdfast-client/hono";
import { listen, respond, uploadOf } from "./fetch-work.mjs";
import { call, decide, ROUTES } from "./work.mjs";

const locks = new Client();
const app = new Hono<{ Variables: { user?: string } }>();

app.use(async (c, next) => {
  c.header("X-Request", c.req.header("X-Request") ?? "");
  c.set("user", c.req.header("X-User"));
  if (c.req.header("X-Revoked")) return c.text("forbidden", 403);
  if (!c.req.header("X-Timeout")) return next();
  return Promise.race([next(), call("timeout").then(() => c.text("timed out", 408))]);
});
app.use(validator("json", (order) => order)); // consumes the body

async function pay(c: Context) {
  const isProtected = c.req.header("Idempotency-Key") && c.req.path !== "/plain";
  const { action, status, body } = await decide(c, isProtected, await uploadOf(c.req, c.req.header("Content-Type")));
  if (action === "throw") throw new HTTPException(status as 404);
  if (action === "json") return c.json({ price: "5 €" }, status as 201);
  const response = await respond(action, status, body);
  return c.newResponse(response.body, response); // adds the headers of the middleware
}

app.post("/plain", pay);
for (const [name, options] of Object.entries(ROUTES)) {
  app.post(`/${name}`, idempotent(locks, { user: (c) => c.get("user"), ...options }), pay);
}
listen(app.fetch);
