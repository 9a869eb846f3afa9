// The types of the API. `schemas.ts` is generated from its description.
import type { Job, Service as ServiceState, State } from "./schemas";

export type * from "./schemas";
// These three names are already taken in the browser or in the page.
export type { Event as EventData, Node as NodeRow, State as JobState } from "./schemas";

/** A service also has the fields of its spec, which the description does not repeat. */
export type Service = ServiceState & { queue?: string };

export const STATES = [
  "blocked",
  "scheduled",
  "queued",
  "running",
  "retrying",
  "succeeded",
  "failed",
  "cancelled",
  "expired",
] as const satisfies State[];

export const ENDED: ReadonlySet<State> = new Set<State>(["succeeded", "failed", "cancelled", "expired"]);
export const RETRIABLE: ReadonlySet<State> = new Set<State>(["failed", "cancelled", "expired"]);

/** A job with the JSON texts of its values as they were sent: a number in them may be too long for JavaScript. */
export interface ExactJob extends Job {
  exact: { payload: string; metadata: string; result: string | null; input: string | null };
}
