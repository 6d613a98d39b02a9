export { Client } from "./client.js";
export { ConflictError, HeldError, HoldfastError, LostError, NoEffectError, UnavailableError } from "./errors.js";
export type { ConflictCode } from "./errors.js";
export type { ClientOptions, Lease, LockOptions, OnceOptions, Work } from "./types.js";
