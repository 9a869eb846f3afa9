// Reads the history of runs, which also has those of which only a summary is left.

import { requestJson } from "../../api/client";
import type { RunHistory, RunSummary, Workflow } from "../../api/types";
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

/** The dates of a workflow are those of its schedule's zone, as in `run.date` and in backfills. */
export class Clock {
  private readonly format: Intl.DateTimeFormat;

  constructor(workflow: Pick<Workflow, "on">) {
    const on = workflow.on as { schedule?: { time_zone?: string } } | null;
    // Swedish dates are written like 2026-12-31 23:59.
    const formatIn = (timeZone: string) =>
      new Intl.DateTimeFormat("sv-SE", { timeZone, dateStyle: "short", timeStyle: "short" });
    try {
      this.format = formatIn(on?.schedule?.time_zone ?? "UTC");
    } catch {
      // The node may know zones that the browser does not.
      this.format = formatIn("UTC");
    }
  }

  get zone(): string {
    return this.format.resolvedOptions().timeZone;
  }

  minute(time: string | number): string {
    return this.format.format(new Date(time));
  }

  date(time: string | number): string {
    return this.minute(time).slice(0, 10);
  }

  /** Returns the first moment of a date, which isn't midnight where the clocks skip it. */
  startOf(date: string): string {
    const quarterHourMs = DAY_MS / 96;
    let time = Date.parse(date) - DAY_MS;
    while (this.date(time) < date) time += quarterHourMs;
    return new Date(time).toISOString();
  }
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
