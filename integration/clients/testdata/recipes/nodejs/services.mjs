// The application's own code in clients/node/*.md. See ../../../recipes_test.go.

import { UnavailableError } from "holdfast-client";

async function call(service, signal) {
  const response = await fetch(`${process.env.SERVICES_URL}/${service}`, { signal });
  if (!response.ok) throw new Error(`${service} failed`);
  return response.text();
}

export default {
  verifyEvent: (req) => ({ id: req.query.id }),
  exportAccount: (accountId, signal) => call("export", signal),
  sendReport: (signal) => call("report", signal),
  unsentStatements: async () => ["the only batch"],
  sendStatements: (batch, signal) => call("statements", signal),
  syncCustomer: ({ customerId }, signal) => call(`sync-${customerId}`, signal),
  shipOrder: () => call("ship"),
  authenticate: (req, res, next) => next(),
  userId: (req) => req.headers.get?.("x-user") ?? req.headers["x-user"],
  charge: (order, key) => call(`charge?key=${key}`),
  findCharge: (key) => call(`find?key=${key}`).then((receipt) => receipt || null),
  publishOutbox: (signal) => call("outbox", signal),
  renderInvoice: () => call("render"),
  fetchPrice: async () => Number(await call("price")),
  async updatePreview() {
    if ((await call("preview")) === "outage") throw new UnavailableError("from the work");
  },
};
