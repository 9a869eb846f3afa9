// Retries or cancels all jobs that match a filter.

import { requestJson } from "../../api/client";
import type { BulkResult, Job } from "../../api/types";
import { count, plural, shortId } from "../../format";
import { refresh } from "../../live/data";
import { confirmed, done } from "../../parts/dialogs";
import { textsOf, Warnings } from "../../parts/warnings";
import { described } from "../../live/rows";

const NAMED_MAX = 10;
/** This many ids fit well within the API's limit for a request body. */
const IDS_PER_REQUEST = 200_000;

/** The first jobs that an action will affect. */
export function JobNames({ jobs, total }: { jobs: { id: string; name: string; state: string }[]; total: number }) {
  const named = jobs.slice(0, NAMED_MAX);
  return (
    <ul class="planned-steps" tabIndex={0} aria-label="Affected jobs">
      {named.map(({ id, name, state }) => (
        <li key={id}>
          {name} <span class="muted">{`${shortId(id)}, ${state}`}</span>
        </li>
      ))}
      {total > named.length && <li class="muted">and {count(total - named.length)} more</li>}
    </ul>
  );
}

async function readNames(ids: string[]): Promise<{ id: string; name: string; state: string }[]> {
  const jobs = await Promise.all(ids.slice(0, NAMED_MAX).map((id) => requestJson<Job>(`v1/jobs/${id}`)));
  return jobs.map((job) => ({ id: job.id, name: job.name ?? described(job), state: job.state }));
}

/** Lists the matching jobs, asks for confirmation, and then changes only those jobs, even if more match by then. */
export async function bulk(
  verb: "retry" | "cancel",
  filter: URLSearchParams,
  about?: { words: string; onChange: () => void },
): Promise<void> {
  if (filter.size === 0) filter.set("all", "true");
  const path = `v1/jobs:${verb}?${filter}`;
  await done(async () => {
    const preview = await requestJson<BulkResult>(`${path}&dry_run=true&with_ids=true`, { method: "POST" });
    const { matched, left_out, warnings, ids = [] } = preview;
    const leftOut = (left_out ?? [])
      .map((part) => ` Skipping ${plural(part.count, part.role)}: ${part.reason}.`)
      .join("");
    if (matched === 0) return `No matching jobs to ${verb}.${leftOut}`;
    const jobs = plural(matched, "job");
    const names = await readNames(ids);
    const mayBeRunning = !filter.has("state") || filter.getAll("state").join().includes("running");
    const said =
      [...filter]
        .filter(([name]) => name !== "all")
        .map(([name, value]) => `${name} ${value}`)
        .join(", ") || "no filter: all jobs";
    confirmed({
      title: `${verb === "retry" ? "Retry" : "Cancel"} ${jobs}?`,
      body: (
        <>
          <p>
            {verb === "retry"
              ? `${jobs} will be queued again.`
              : `${jobs} will be cancelled.${mayBeRunning ? " Running jobs will be stopped." : ""}`}
            {leftOut} <span class="muted">({about?.words ?? said})</span>
          </p>
          <JobNames jobs={names} total={matched} />
          <Warnings texts={textsOf(warnings)} />
        </>
      ),
      verb: `${verb === "retry" ? "Retry" : "Cancel"} ${jobs}`,
      danger: verb === "cancel",
      act: async () => {
        let changed = 0;
        for (let start = 0; start < ids.length; start += IDS_PER_REQUEST) {
          const body = { ids: ids.slice(start, start + IDS_PER_REQUEST) };
          changed += (await requestJson<BulkResult>(path, { method: "POST", body })).changed;
        }
        about?.onChange();
        await refresh();
        const skipped = matched - changed;
        const rest = skipped > 0 ? ` Skipped ${plural(skipped, "job")} whose state changed in the meantime.` : "";
        return `${plural(changed, "job")} ${verb === "retry" ? "queued again" : "cancelled or stopping"}.${rest}`;
      },
    });
    return null;
  });
}
