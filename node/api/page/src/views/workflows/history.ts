// Reads the history of runs, which also has those of which only a summary is left.

import { requestJson } from "../../api/client";
import type { Run, RunHistory, RunSummary, Workflow } from "../../api/types";
import { type Resource, useResource } from "../../live/resource";
import { hrefOfWorkflow, hrefOfWorkflowRun } from "../../router";

/** The node reads all steps of a page in one turn, and other lists wait meanwhile. */
const PAGE_MAX = 100;
export const DAY_MS = 86_400_000;

/** Reads as many runs as the `limit` in the query asks for. A page can be short although more runs follow. */
export async function readHistory(text: string, signal: AbortSignal): Promise<RunHistory> {
  const query = new URLSearchParams(text);
  const limit = Number(query.get("limit"));
  const runs: RunSummary[] = [];
  for (;;) {
    query.set("limit", String(Math.min(PAGE_MAX, limit - runs.length)));
    const page = await requestJson<RunHistory>(`v1/runs:history?${query}`, { signal });
    runs.push(...page.runs);
    if (!page.next_cursor || runs.length >= limit) return { ...page, runs };
    query.set("cursor", page.next_cursor);
  }
}

/** Empty values of the filter are left out. */
export function useHistory(filter: [string, string][], limit: number, everyMs: number): Resource<RunHistory> {
  const query = new URLSearchParams([
    ...filter.filter(([, value]) => value !== ""),
    ["limit", String(limit)],
    ["consistency", "local"],
  ]);
  return useResource(query.toString(), ["reset"], everyMs, { read: readHistory });
}

/** The time spares the view of a summary a search of the whole history. */
export function hrefOfSummary(run: RunSummary, step?: string): string {
  if (!run.stored) return `${hrefOfWorkflowRun(run.id)}?${new URLSearchParams({ time: run.time })}`;
  return hrefOfWorkflowRun(run.id) + (step === undefined ? "" : `?${new URLSearchParams({ step })}`);
}

export function hrefOfTab(workflow: string, tab: string, more: Record<string, string> = {}): string {
  return `${hrefOfWorkflow(workflow)}?${new URLSearchParams({ tab, ...more })}`;
}

/** The `until` that includes a time. */
export function justAfter(time: string): string {
  return new Date(Date.parse(time) + 1).toISOString();
}

/** Formats a time like the API's `local_time`, such as `2026-12-31 23:59`. Use this only for times that have none. */
export function inZone(time: string | number, timeZone: string): string {
  const format = (zone: string) => new Date(time).toLocaleString("sv-SE", { timeZone: zone }).slice(0, 16);
  try {
    return format(timeZone);
  } catch {
    // The node may know zones that the browser does not.
    return format("UTC");
  }
}

/** The date part of a local time. */
export function dateOf(localTime: string): string {
  return localTime.slice(0, 10);
}

/** The Runs tab for a range of dates. The API reads them in the workflow's time zone. */
export function hrefOfDates(workflow: string, first: string, last: string): string {
  const until = dateOf(new Date(Date.parse(last) + DAY_MS).toISOString());
  return hrefOfTab(workflow, "runs", { since: first, until });
}

/** A workflow's recent runs. The API lists those of backfills separately. */
export function recentRuns({ runs, backfill_runs = [] }: Workflow): Run[] {
  return [...runs, ...backfill_runs];
}

/** `2026-12-31` as `Dec`. */
export function monthOf(date: string): string {
  return new Date(date).toLocaleString("en-US", { month: "short", timeZone: "UTC" });
}

export function paramsText(params: object): string {
  return Object.entries(params)
    .map(([name, value]) => `${name}=${typeof value === "string" ? value : JSON.stringify(value)}`)
    .join(", ");
}
