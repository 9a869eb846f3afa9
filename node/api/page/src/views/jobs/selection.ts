// The selected rows of the list of jobs, and the actions on them.

import { signal } from "@preact/signals";
import { requestJson, RequestError } from "../../api/client";
import type { Explanation } from "../../api/types";
import { plural } from "../../format";

/** Requests that are sent at the same time. */
const AT_ONCE = 8;

/** The ids of the selected jobs. */
export const selected = signal<ReadonlySet<string>>(new Set());

export function select(id: string, on: boolean): void {
  const next = new Set(selected.peek());
  if (on) next.add(id);
  else next.delete(id);
  selected.value = next;
}

export function selectOnly(ids: string[]): void {
  selected.value = new Set(ids);
}

export function clearSelection(): void {
  selectOnly([]);
}

interface Result {
  /** The jobs that the action did not change. */
  refused: string[];
  /** Why the first of them was not changed. */
  why: unknown;
}

/** An action on single jobs. */
export interface Action {
  verb: string;
  past: string;
  effect: string;
  danger: boolean;
  /** Returns the warnings to show before the action is applied to these failed jobs. */
  warn?: (failed: string[]) => Promise<string[]>;
  apply: (ids: string[]) => Promise<Result>;
}

async function each(ids: string[], request: (path: string) => Promise<unknown>): Promise<Result> {
  const result: Result = { refused: [], why: null };
  const rest = [...ids];
  const work = async () => {
    for (let id = rest.shift(); id !== undefined; id = rest.shift()) {
      try {
        await request(`v1/jobs/${id}`);
      } catch (error) {
        // Without a connection, all others would fail, too.
        if (error instanceof RequestError && error.silent) result.refused.push(...rest.splice(0));
        result.refused.push(id);
        result.why ??= error;
      }
    }
  };
  await Promise.all(Array.from({ length: AT_ONCE }, work));
  return result;
}

/** The most warnings that a dialog lists. */
const WARNINGS_MAX = 5;

async function retryWarnings(failed: string[]): Promise<string[]> {
  const warnings: string[] = [];
  await each(failed, async (path) => {
    const explanation = await requestJson<Explanation>(`${path}/explain`);
    warnings.push(...(explanation.warnings ?? []).map((warning) => warning.detail));
  });
  const unlisted = warnings.splice(WARNINGS_MAX).length;
  return unlisted > 0 ? [...warnings, `the same applies to ${plural(unlisted, "other job")}`] : warnings;
}

export const ACTIONS: readonly Action[] = [
  {
    verb: "Retry",
    past: "queued again",
    effect: "Failed, cancelled and expired jobs will be queued again. Other jobs aren't affected.",
    danger: false,
    warn: retryWarnings,
    apply: (ids) => each(ids, (path) => requestJson(`${path}:retry`, { method: "POST" })),
  },
  {
    verb: "Cancel",
    past: "cancelled or stopping",
    effect: "Waiting jobs will be cancelled, and running jobs will be stopped. Finished jobs aren't affected.",
    danger: true,
    apply: (ids) => each(ids, (path) => requestJson(`${path}:cancel`, { method: "POST" })),
  },
  {
    verb: "Delete",
    past: "deleted",
    effect: "Finished jobs and their results will be deleted. This can't be undone. Other jobs aren't affected.",
    danger: true,
    apply: (ids) => each(ids, (path) => requestJson(path, { method: "DELETE" })),
  },
];
