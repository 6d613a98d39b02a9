// Serves the route in clients/node/nextjs.md without Next.js, which only a long test builds.

import { serve } from "@hono/node-server";
import { POST } from "./app/checkout/route.js";

serve({
  fetch: (request) => (request.method === "POST" ? POST(request) : new Response(null, { status: 404 })),
  hostname: "127.0.0.1",
  port: Number(process.env.PORT),
});
