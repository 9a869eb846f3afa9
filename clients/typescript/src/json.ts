// Keeps values from changing silently on their way through JSON.

type Primitive = string | number | boolean | null;
type Unsupported =
  bigint | symbol | ((...args: never[]) => unknown) | ReadonlyMap<unknown, unknown> | ReadonlySet<unknown>;

/** `T`, with `never` in place of any part that JSON would change, such as a `Date`. */
export type Sendable<T> = unknown extends T
  ? T
  : T extends Primitive | undefined | void
    ? T
    : T extends Unsupported | { toJSON(): unknown }
      ? never
      : { [Key in keyof T]: Sendable<T[Key]> };

/** What `T` becomes after a round trip through JSON. For example, a `Date` becomes a string. */
export type Serialized<T> = [T] extends [never] ? never : T extends undefined | void ? null : SerializedPart<T>;

type SerializedPart<T> = unknown extends T
  ? T
  : T extends Primitive | undefined
    ? T
    : T extends { toJSON(): infer Json }
      ? Json
      : T extends Unsupported
        ? never
        : { [Key in keyof T]: SerializedPart<T[Key]> };

/** The server's limit is 128 levels, including the payload's own. */
const DEPTH_MAX = 120;

interface Loss {
  path: string;
  what: string;
}

/**
 * Throws a TypeError if JSON would lose part of `value`. With `allowClasses`, an object may become plain data, as a
 * `Date` or a database row does.
 */
export function checkJson(value: unknown, name: string, allowClasses: boolean): void {
  const loss = findLoss(value, allowClasses, 0);
  if (!loss) return;

  const path = loss.path.length > 60 ? `${loss.path.slice(0, 60)}…` : loss.path;
  throw new TypeError(
    `${name}${path} is ${loss.what}, which JSON can't preserve; use strings, numbers or plain objects`,
  );
}

function findLoss(value: unknown, allowClasses: boolean, depth: number): Loss | undefined {
  const here = (what: string): Loss => ({ path: "", what });
  if (typeof value === "number") return Number.isFinite(value) ? undefined : here(String(value));
  if (typeof value === "string" || typeof value === "boolean" || value == null) return undefined;
  if (typeof value !== "object") return here(`a ${typeof value}`);
  if (depth > DEPTH_MAX) return here("circular or too deeply nested");

  if (Array.isArray(value)) {
    for (const [index, item] of value.entries()) {
      const loss = item === undefined ? here("undefined") : findLoss(item, allowClasses, depth + 1);
      if (loss) return { ...loss, path: `[${index}]${loss.path}` };
    }
    return undefined;
  }

  if (allowClasses && "toJSON" in value) return undefined;
  const keepsDataInFields = allowClasses && Object.prototype.toString.call(value) === "[object Object]";
  if (!isPlainObject(value) && !keepsDataInFields) return here(`an instance of ${value.constructor.name}`);

  for (const [key, field] of Object.entries(value)) {
    const loss = findLoss(field, allowClasses, depth + 1);
    if (loss) return { ...loss, path: `.${key}${loss.path}` };
  }
  return undefined;
}

/** Doesn't compare with `Object.prototype`, because test runners such as Jest have their own. */
export function isPlainObject(value: unknown): value is Record<string, unknown> {
  if (typeof value !== "object" || value === null) return false;
  const prototype: unknown = Object.getPrototypeOf(value);
  return prototype === null || Object.getPrototypeOf(prototype) === null;
}

/** Parses JSON. An integer that a number would round, such as a 64-bit id from Python, is passed to `keepExact`. */
export function parseJson(text: string, keepExact: (digits: string) => unknown = BigInt): unknown {
  // A reviver makes parsing several times slower.
  if (!/[:,[\s-]\d{16}/.test(text) && !/^\d{16}/.test(text)) return JSON.parse(text);

  return JSON.parse(text, (_key: string, value: unknown, context?: { source?: string }) => {
    const digits = typeof value === "number" ? (context?.source ?? "") : "";
    return /^-?\d{16,}$/.test(digits) && String(value) !== digits ? keepExact(digits) : value;
  });
}
