// The application's own code in clients/node/README.md. See ../../../recipes_test.go.

import { UnavailableError } from "holdfast-client";

async function call(service, signal) {
  const response = await fetch(`${process.env.SERVICES_URL}/${service}`, { signal });
  if (!response.ok) throw new Error(`${service} failed`);
  return response.text();
}

export const verifyEvent = (req) => ({ id: req.query.id });
export const exportAccount = (accountId, signal) => call("export", signal);
export const sendReport = (signal) => call("report", signal);
export const unsentStatements = async () => ["the only batch"];
export const sendStatements = (batch, signal) => call("statements", signal);
export const syncCustomer = ({ customerId }, signal) => call(`sync-${customerId}`, signal);
export const shipOrder = () => call("ship");
export const authenticate = (req, res, next) => next();
export const userId = (req) => req.get("X-User");
export const charge = (order, key) => call(`charge?key=${key}`);
export const findCharge = (key) => call(`find?key=${key}`).then((receipt) => receipt || null);
export const publishOutbox = (signal) => call("outbox", signal);
export const renderInvoice = () => call("render");
export const fetchPrice = async () => Number(await call("price"));

export async function updatePreview() {
  if ((await call("preview")) === "outage") throw new UnavailableError("from the work");
}
