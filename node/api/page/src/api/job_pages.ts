// A node ends a page of jobs early when it has searched for long. The page can even be empty, although older jobs match.

import { requestJson } from "./client";
import type { JobPage } from "./types";

/** Reads the list at `path` until it has as many jobs as the path's `limit`, or is complete. */
export async function readFullPage(path: string, signal: AbortSignal): Promise<JobPage> {
  const query = new URLSearchParams(path.slice(path.indexOf("?")));
  const limit = Number(query.get("limit"));
  const all = await requestJson<JobPage>(path, { signal });
  while (all.jobs.length < limit && all.next_cursor !== null) {
    query.set("limit", String(limit - all.jobs.length));
    query.set("cursor", all.next_cursor);
    const next = await requestJson<JobPage>(`v1/jobs?${query}`, { signal });
    all.jobs.push(...next.jobs);
    all.next_cursor = next.next_cursor;
  }
  return all;
}
