import { createReadStream } from "node:fs";
import { Readable } from "node:stream";
import { setImmediate } from "node:timers/promises";
import multipart, { type MultipartFile } from "@fastify/multipart";
import Fastify, { type FastifyReply, type FastifyRequest } from "fastify";
import { Client } from "holdfast-client";
import { idempotent } from "holdfast-client/fastify";
import { brokenStream, call, decide, failCommit, ROUTES } from "./work.mjs";

type Route = { Body: { file?: MultipartFile }; Headers: { "x-user"?: string } };

const locks = new Client();
const app = Fastify();
await app.register(multipart, { attachFieldsToBody: true });

app.addHook("preHandler", async (request, reply) => {
  reply.header("X-Request", request.headers["x-request"] ?? "");
  if (request.headers["x-revoked"]) return reply.code(403).send();
  if (request.headers["x-timeout"]) void call("timeout").then(() => reply.code(408).send("timed out"));
});
// With this hook, a response has not ended yet when send returns.
app.addHook("onSend", (_request, _reply, payload) => setImmediate(payload));

async function pay(request: FastifyRequest<Route>, reply: FastifyReply) {
  const isProtected = request.headers["idempotency-key"] && request.url !== "/plain";
  const { action, status, body } = await decide(request, isProtected, await request.body.file?.toBuffer());
  reply.code(status);
  if (action === "json") return { price: "5 €" };
  if (action === "empty") return;
  reply.type("image/png").headers({ location: "/payments/7", "set-cookie": ["a=1", "b=2"] });
  if (action === "throw") throw Object.assign(new Error("refused"), { statusCode: status });
  if (action === "redirect") return reply.redirect("/payments/7");
  if (action === "stream") return Readable.from([body, body]);
  if (action === "break-stream") return brokenStream(body);
  if (action === "file") return createReadStream("work.mts");
  if (action === "fail-commit") await failCommit();
  if (action === "unusual-headers") reply.header("Link", ["</a>", "</b>"]).removeHeader("Location");
  if (action === "trailer") reply.trailer("X-Checksum", async () => "7");
  if (action !== "fail-later") return reply.send(body);
  await reply.send(body);
  throw new Error("the mail server is down");
}

app.post<Route>("/plain", pay);
for (const [name, options] of Object.entries(ROUTES)) {
  app.post<Route>(
    `/${name}`,
    // The types of request and reply must be inferred.
    idempotent(locks, { user: (request) => request.headers["x-user"], ...options }, (request, reply) =>
      pay(request, reply),
    ),
  );
}
await app.listen({ host: "127.0.0.1", port: Number(process.env.PORT) });
