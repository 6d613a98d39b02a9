// What the applications with Request and Response share.

import { readFile } from "node:fs/promises";
import { Readable } from "node:stream";
import { serve } from "@hono/node-server";
import { brokenStream, failCommit } from "./work.mjs";

export async function uploadOf(request: { formData(): Promise<FormData> }, type: string | null | undefined) {
  return type?.startsWith("multipart/") ? ((await request.formData()).get("file") as File).text() : "";
}

export async function respond(action: string, status: number, body: Buffer) {
  const headers = new Headers({ "Content-Type": "image/png", Location: "/payments/7" });
  for (const cookie of ["a=1", "b=2"]) headers.append("Set-Cookie", cookie);
  const streamed = (source: Readable) => new Response(Readable.toWeb(source) as ReadableStream, { status, headers });
  switch (action) {
    case "json":
      return Response.json({ price: "5 €" }, { status });
    case "empty":
      return new Response(null, { status });
    case "redirect":
      return Response.redirect("https://example.com/payments/7", status);
    case "stream":
      return streamed(Readable.from([body, body]));
    case "break-stream":
      return streamed(brokenStream(body));
    case "file":
      return new Response(await readFile("work.mts", "utf8"), { status, headers: { "Content-Type": "text/plain" } });
    case "unusual-headers":
      for (const link of ["</a>", "</b>"]) headers.append("Link", link);
      break;
    case "fail-commit":
      await failCommit();
  }
  return new Response(new Uint8Array(body), { status, headers });
}

export function listen(fetch: (request: Request) => Response | Promise<Response>) {
  const options = { fetch, hostname: "127.0.0.1", port: Number(process.env.PORT) };
  const { Bun } = globalThis as { Bun?: { serve(options: object): void } };
  if (Bun) Bun.serve({ ...options, idleTimeout: 0 });
  else serve(options);
}
