// The workflows, one in each row: how it fares, its last runs, and buttons to start and pause it.

import type { Workflow, WorkflowPage } from "../api/types";
import { count, plural } from "../format";
import { useResource } from "../live/resource";
import { Lacks } from "../parts/lacks";
import { Ago, Badge, DataTable, Empty, ErrorMessage, Loading } from "../parts/widgets";
import { may } from "../rights";
import { hrefOf, hrefOfWorkflow, setInQuery, where } from "../router";
import { needsAttention, STATUS_TONE, Strip } from "./schedules/runs";
import { Links } from "./workflows/links";
import { PauseButton, StartButton } from "./workflows/start";

const POLL_MS = 5_000;
const IN_TROUBLE = "needs attention";

function passes(row: Workflow, filter: URLSearchParams): boolean {
  const text = filter.get("search")?.trim().toLowerCase() ?? "";
  const project = filter.get("project");
  const status = filter.get("status");
  return (
    `${row.name} ${row.description ?? ""}`.toLowerCase().includes(text) &&
    (!project || row.project === project) &&
    (!status || row.status === status || (status === IN_TROUBLE && needsAttention(row)))
  );
}

export function Workflows() {
  const { value, error, again } = useResource<WorkflowPage>(
    "v1/workflows?consistency=local",
    ["schedule.", "reset"],
    POLL_MS,
    { debounceMs: 1_000 },
  );
  if (value.value === null)
    return error.value === null ? <Loading what="workflows" /> : <ErrorMessage what={error.value} onAgain={again} />;

  // Schedules and plain copies have cursors, too, so the link is also there without a workflow.
  const cursors = (
    <a class="button" href={hrefOf("cursors")}>
      Cursors
    </a>
  );
  const all = value.value.workflows;
  if (all.length === 0) {
    return (
      <Empty title="No workflows yet">
        <p>
          A workflow is a file with steps. <code>relais apply FILE</code> stores it.
        </p>
        <p>{cursors}</p>
      </Empty>
    );
  }

  const { query } = where.value;
  const rows = all
    .filter((row) => passes(row, query))
    .toSorted((a, b) => Number(needsAttention(b)) - Number(needsAttention(a)));
  return (
    <>
      <p class="ways">{cursors}</p>
      {error.value && <ErrorMessage what={error.value} onAgain={again} />}
      <form class="filter" role="search" aria-label="Filter workflows" onSubmit={(event) => event.preventDefault()}>
        <label class="search">
          Search
          <input
            type="search"
            placeholder="name or description"
            value={query.get("search") ?? ""}
            onInput={(event) => setInQuery("search", event.currentTarget.value)}
          />
        </label>
        <Choice label="Project" field="project" values={all.flatMap((row) => row.project ?? []).toSorted()} />
        <Choice label="Status" field="status" values={[IN_TROUBLE, ...all.map((row) => row.status).toSorted()]} />
        <p class="figure" role="status">
          {rows.length < all.length && `${count(rows.length)} of `}
          {plural(all.length, "workflow")}
        </p>
      </form>
      {rows.length === 0 ? (
        <Empty title="No workflow matches">
          <p>
            <a href={hrefOf("workflows")}>Show all workflows</a>
          </p>
        </Empty>
      ) : (
        <DataTable label="Workflows">
          <table class="schedules">
            <thead>
              <tr>
                <th scope="col">Workflow</th>
                <th scope="col">Status</th>
                <th scope="col">Last runs</th>
                <th scope="col">Last success</th>
                <th scope="col">Next</th>
                <th scope="col">
                  <span class="offscreen">Actions</span>
                </th>
              </tr>
            </thead>
            <tbody>
              {rows.map((row) => (
                <Row key={row.name} row={row} onChange={again} />
              ))}
            </tbody>
          </table>
        </DataTable>
      )}
    </>
  );
}

function Choice({ label, field, values }: { label: string; field: string; values: string[] }) {
  const chosen = where.value.query.get(field) ?? "";
  return (
    <label>
      {label}
      <select value={chosen} onChange={(event) => setInQuery(field, event.currentTarget.value)}>
        {[...new Set(["", ...values, chosen])].map((one) => (
          <option key={one} value={one}>
            {one || "all"}
          </option>
        ))}
      </select>
    </label>
  );
}

function Row({ row, onChange }: { row: Workflow; onChange: () => void }) {
  return (
    <tr>
      <th scope="row">
        <a href={hrefOfWorkflow(row.name)}>{row.name}</a>
        {row.project && <span class="count">{row.project}</span>}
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
      <td class="acts">
        {may("run", ...(row.queues ?? [])) && <StartButton workflow={row.name} label="Start" />}
        <PauseButton workflow={row} onChange={onChange} />
      </td>
    </tr>
  );
}
