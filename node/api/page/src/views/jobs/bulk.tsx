// Retries or cancels all jobs that match a filter.

import { requestJson } from "../../api/client";
import type { BulkResult } from "../../api/types";
import { plural } from "../../format";
import { refresh } from "../../live/data";
import { confirmed, done } from "../../parts/dialogs";
import { textsOf, Warnings } from "../../parts/warnings";

/** Counts the matching jobs, asks for confirmation with that number, and then runs the action. */
export async function bulk(
  verb: "retry" | "cancel",
  filter: URLSearchParams,
  about?: { words: string; onChange: () => void },
): Promise<void> {
  if (filter.size === 0) filter.set("all", "true");
  const path = (dry: boolean) => `v1/jobs:${verb}?${new URLSearchParams([...filter, ["dry_run", String(dry)]])}`;
  await done(async () => {
    const { matched, left_out, warnings } = await requestJson<BulkResult>(path(true), { method: "POST" });
    const leftOut = (left_out ?? [])
      .map((part) => ` Skipping ${plural(part.count, part.role)}: ${part.reason}.`)
      .join("");
    if (matched === 0) return `No matching jobs to ${verb}.${leftOut}`;
    const jobs = plural(matched, "job");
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
              : `${jobs} will be cancelled. Running jobs will be stopped.`}
            {leftOut} <span class="muted">({about?.words ?? said})</span>
          </p>
          <Warnings texts={textsOf(warnings)} />
        </>
      ),
      verb: `${verb === "retry" ? "Retry" : "Cancel"} ${jobs}`,
      danger: verb === "cancel",
      act: async () => {
        const tally = await requestJson<BulkResult>(path(false), { method: "POST" });
        about?.onChange();
        await refresh();
        const rest =
          tally.refused > 0 ? ` Skipped ${plural(tally.refused, "job")} whose state changed in the meantime.` : "";
        return `${plural(tally.changed, "job")} ${verb === "retry" ? "queued again" : "cancelled or stopping"}.${rest}`;
      },
    });
    return null;
  });
}
