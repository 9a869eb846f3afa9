// The types are structural, so that users don't need TypeScript's declarations of Temporal.

const UNIT_MS = { ms: 1, s: 1000, m: 60_000, h: 3_600_000, d: 86_400_000 };

type Part = `${number}${keyof typeof UNIT_MS}`;

/** A length of time with a unit, such as `"250ms"`, `"2m"` or `"1h30m"`, or a `Temporal.Duration`. */
export type Duration = Part | `${number}${"d" | "h" | "m"}${Part}` | { total(unit: "milliseconds"): number };

/** A `Date`, `Temporal.Instant` or `Temporal.ZonedDateTime`. */
export type Time = Date | { readonly epochMilliseconds: number };

const PART = /(\d+(?:\.\d+)?)(ms|s|m|h|d)/g;

/** Bare numbers are rejected, because they mean milliseconds in JavaScript but seconds in the API. */
export function milliseconds(duration: Duration | string, name: string): number {
  if (typeof duration === "object" && typeof duration?.total === "function") return duration.total("milliseconds");

  if (typeof duration !== "string" || duration === "" || duration.replaceAll(PART, "") !== "") {
    throw new TypeError(
      `${name} is ${JSON.stringify(duration)}; write a duration with a unit, such as "500ms" or "2m"`,
    );
  }
  const parts = duration.matchAll(PART);
  return parts.reduce((sum, [, count, unit]) => sum + Number(count) * UNIT_MS[unit as keyof typeof UNIT_MS], 0);
}

export function apiDuration(duration: Duration, name: string): string;
export function apiDuration(duration: Duration | undefined, name: string): string | undefined;
export function apiDuration(duration: Duration | undefined, name: string): string | undefined {
  return duration === undefined ? undefined : `${Math.ceil(milliseconds(duration, name))}ms`;
}

export function apiTime(time: Time | undefined, name: string): string | undefined {
  if (time === undefined) return undefined;

  const ms = typeof time === "object" && time && ("getTime" in time ? time.getTime() : time.epochMilliseconds);
  if (typeof ms !== "number" || Number.isNaN(ms)) {
    throw new TypeError(`${name} must be a valid Date, Temporal.Instant or Temporal.ZonedDateTime`);
  }
  return new Date(ms).toISOString();
}
