export { Client } from "./client.js";
export { withoutLeases } from "./context.js";
export * from "./errors.js";
export type { Jsonified } from "./jsonified.js";
export type * from "./types.js";
