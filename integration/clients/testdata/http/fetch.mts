import { Client } from "holdfast-client";
import { idempotent } from "holdfast-client/fetch";
import { listen, respond, uploadOf } from "./fetch-work.mjs";
import { call, decide, ROUTES } from "./work.mjs";

const locks = new Client();

async function pay(request: Request, path: string) {
  const isProtected = request.headers.get("Idempotency-Key") && path !== "/plain";
  const upload = await uploadOf(request, request.headers.get("Content-Type"));
  const { action, status, body } = await decide(request, isProtected, upload);
  return respond(action, status, body); // there is no exception for a status
}

const routes = new Map([["/plain", pay]]);
for (const [name, options] of Object.entries(ROUTES)) {
  routes.set(
    `/${name}`,
    idempotent(locks, { user: async (request) => request.headers.get("X-User"), ...options }, pay),
  );
}

async function route(request: Request) {
  const path = new URL(request.url).pathname;
  const handler = routes.get(path);
  if (!handler) return new Response(null, { status: 404 });
  if (request.headers.has("X-Revoked")) return new Response(null, { status: 403 });
  const handled = handler(request, path).catch(() => new Response("failed", { status: 500 }));
  if (!request.headers.has("X-Timeout")) return handled;
  return Promise.race([handled, call("timeout").then(() => new Response("timed out", { status: 408 }))]);
}

listen(async (request) => {
  const { body, status, headers: inner } = await route(request);
  const headers = new Headers(inner);
  headers.set("X-Request", request.headers.get("X-Request") ?? "");
  return new Response(body, { status, headers });
});
