type JsonValue = string | number | boolean | null | readonly JsonValue[] | { [key: string]: JsonValue };

/** What JSON omits from an object, and turns into null in an array. */
type Omitted = undefined | void | symbol | Function;

// prettier-ignore
type Refused =
  | bigint | ReadonlyMap<unknown, unknown> | ReadonlySet<unknown> | RegExp | ArrayBuffer | ArrayBufferView
  | { arrayBuffer(): unknown }; // a Response or a Blob, whose own types an application may lack

/** Unlike `never`, this fails to compile where the original value is expected, as in a route that returns it. */
type Unstorable = { "JSON cannot represent this result of once": never };

/**
 * The type of a `T` after it has been encoded as JSON and decoded again, as the result of `once` is.
 *
 * A `Date` becomes a string, and `undefined` becomes null unless it is a property. Methods are dropped. What `once`
 * refuses, such as a `bigint`, a `Map` or a `Response`, becomes a type that says so. No type can show that it also
 * refuses `NaN`, the infinities and an `Error`, or that the getters of a class are dropped.
 */
// prettier-ignore
export type Jsonified<T> =
  unknown extends T ? T // any and unknown
  : T extends JsonValue ? T
  : T extends { toJSON(...args: never): infer Replacement } ? Jsonified<Replacement>
  : T extends Omitted ? null
  : T extends Refused ? Unstorable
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
