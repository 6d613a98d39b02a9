type JsonValue = string | number | boolean | null | readonly JsonValue[] | { [key: string]: JsonValue };

/** What JSON omits from an object, and turns into null in an array. */
type Omitted = undefined | void | symbol | Function;

/**
 * The type of a `T` after it has been encoded as JSON and decoded again, as the result of `once` is.
 *
 * A `Date` becomes a string, a `Map` or `Set` an empty object, and `undefined` becomes null unless it is a property.
 * Methods are dropped, and a `bigint` cannot be encoded. No type can show that `NaN` and the infinities become null, or
 * that the getters of a class and the message of an `Error` are dropped.
 */
// prettier-ignore
export type Jsonified<T> =
  unknown extends T ? T // any and unknown
  : T extends JsonValue ? T
  : T extends { toJSON(...args: never): infer Replacement } ? Jsonified<Replacement>
  : T extends Omitted ? null
  : T extends bigint ? never
  : T extends ReadonlyMap<unknown, unknown> | ReadonlySet<unknown> | RegExp | ArrayBuffer ? {}
  : T extends readonly [unknown, ...unknown[]] ? { [Index in keyof T]: Jsonified<T[Index]> }
  : T extends readonly (infer Element)[] ? Jsonified<Element>[]
  : { [Key in keyof T as KeptKey<Key, T[Key]>]: Property<T[Key]> };

// prettier-ignore
type KeptKey<Key, Value> =
  Key extends symbol ? never
  : unknown extends Value ? Key
  : Value extends Function ? never
  : Key;

type Property<Value> = Value extends Omitted ? undefined : Jsonified<Value>;
