// Encodes the result of `once`.

const MAX_RESULT_BYTES = 8 << 20;

/** Returns the result as JSON. Throws if JSON would lose its content, or if it is too large to store. */
export function encodeResult(result: unknown): string {
  const encoded = JSON.stringify(result ?? null, rejectLoss);
  const size = Buffer.byteLength(encoded);
  if (size > MAX_RESULT_BYTES) throw new RangeError(`${size} bytes exceed the limit of ${MAX_RESULT_BYTES}`);
  return encoded;
}

/** A replacer for `JSON.stringify`, which calls it with what a value's `toJSON` has returned. */
function rejectLoss(key: string, value: unknown): unknown {
  const kind = lostKind(value);
  if (!kind) return value;
  const remedy =
    kind === "Response"
      ? "to replay an HTTP response, use holdfast-client/fetch or holdfast-client/hono"
      : "return plain data, or nothing";
  throw new TypeError(
    `JSON cannot represent the ${kind}${key && ` at ${JSON.stringify(key.slice(0, 40))}`}: ${remedy}`,
  );
}

/** Returns the kind of a value whose content JSON would drop. It does not use `instanceof`, which fails in Jest. */
function lostKind(value: unknown): string | undefined {
  if (typeof value === "number") return Number.isFinite(value) ? undefined : `number ${value}`;
  if (typeof value !== "object" || value === null || Array.isArray(value)) return undefined;
  const prototype = Object.getPrototypeOf(value);
  const isPlain = prototype === null || Object.getPrototypeOf(prototype) === null;
  if (isPlain) return undefined;
  const tag = Object.prototype.toString.call(value).slice("[object ".length, -1);
  if (tag !== "Object") return tag;
  const hasMethods = Reflect.ownKeys(prototype).some((key) => key !== "constructor");
  const hasOnlyPrivateFields = hasMethods && Object.keys(value).length === 0;
  return hasOnlyPrivateFields ? value.constructor.name || "object" : undefined;
}
