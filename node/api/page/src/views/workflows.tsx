// The workflows, one in each row: how it fares, and its last runs.

import type { WorkflowPage } from "../api/types";
import { useResource } from "../live/resource";
import { Lacks } from "../parts/lacks";
import { Ago, Badge, DataTable, Empty, ErrorMessage, Loading } from "../parts/widgets";
import { hrefOf, hrefOfWorkflow } from "../router";
import { needsAttention, STATUS_TONE, Strip } from "./schedules/runs";
import { Links } from "./workflows/links";

const POLL_MS = 5_000;

export function Workflows() {
  const { value, error, again } = useResource<WorkflowPage>(
    "v1/workflows?consistency=local",
    ["schedule.", "reset"],
    POLL_MS,
    { debounceMs: 1_000 },
  );
  if (value.value === null)
    return error.value === null ? <Loading what="workflows" /> : <ErrorMessage what={error.value} onAgain={again} />;
  const rows = [...value.value.workflows].sort((a, b) => Number(needsAttention(b)) - Number(needsAttention(a)));
  // Schedules and plain copies have cursors, too, so the link is also there without a workflow.
  const cursors = (
    <a class="button" href={hrefOf("cursors")}>
      Cursors
    </a>
  );
  if (rows.length === 0) {
    return (
      <Empty title="No workflows yet">
        <p>
          A workflow is a file with steps. <code>relais apply FILE</code> stores it.
        </p>
        <p>{cursors}</p>
      </Empty>
    );
  }
  return (
    <>
      {error.value && <ErrorMessage what={error.value} onAgain={again} />}
      <p class="ways">
        <a class="button" href={hrefOf("runs")}>
          All runs
        </a>
        <a class="button" href={hrefOf("runs", { state: "failed" })}>
          Failed runs
        </a>
        {cursors}
      </p>
      <DataTable label="Workflows">
        <table class="schedules">
          <thead>
            <tr>
              <th scope="col">Workflow</th>
              <th scope="col">Status</th>
              <th scope="col">Last runs</th>
              <th scope="col">Last success</th>
              <th scope="col">Next</th>
            </tr>
          </thead>
          <tbody>
            {rows.map((row) => (
              <tr key={row.name}>
                <th scope="row">
                  <a href={hrefOfWorkflow(row.name)}>{row.name}</a>
                  <small>{row.description ?? row.times}</small>
                  <Links of={row} />
                </th>
                <td class="schedule-status">
                  <Badge word={row.status} tone={STATUS_TONE[row.status]} />
                  <Lacks of={row} />
                </td>
                <td class="schedule-runs">
                  <Strip row={{ ...row, runs: row.backfill_runs ?? row.runs }} href={hrefOfWorkflow(row.name)} />
                </td>
                <td class="when">
                  <Ago at={row.last_success_at} tick={POLL_MS} />
                </td>
                <td class="when">
                  <Ago at={row.next[0]} tick={POLL_MS} />
                </td>
              </tr>
            ))}
          </tbody>
        </table>
      </DataTable>
    </>
  );
}
