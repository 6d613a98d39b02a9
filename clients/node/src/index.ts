export { Client } from "./client.js";
export { withoutLeases } from "./context.js";
export * from "./errors.js";
export type * from "./types.js";
