// The workflows, one in each row: how it fares, its last runs, and buttons to start and pause it.

import type { Workflow, WorkflowPage } from "../api/types";
import { count, plural } from "../format";
import { useResource } from "../live/resource";
import { Empty, ErrorMessage, Loading } from "../parts/widgets";
import { hrefOf, setInQuery, where } from "../router";
import { needsAttention } from "./schedules/runs";
import { WorkflowTable } from "./workflows/table";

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

  const all = value.value.workflows;
  if (all.length === 0) {
    return (
      <Empty title="No workflows yet">
        <p>A workflow is a YAML file that lists steps. To create an example and deploy it, run:</p>
        <pre>{"relais init my-project\nrelais apply my-project"}</pre>
        <p class="note">
          Looking for the <a href={hrefOf("cursors")}>cursors</a> of scheduled copies?
        </p>
      </Empty>
    );
  }

  const { query } = where.value;
  const rows = all
    .filter((row) => passes(row, query))
    .toSorted((a, b) => Number(needsAttention(b)) - Number(needsAttention(a)));
  return (
    <>
      <p class="ways">
        <a class="button" href={hrefOf("cursors")}>
          Cursors
        </a>
      </p>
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
        <Empty title="No matching workflows">
          <p>
            <a href={hrefOf("workflows")}>Show all workflows</a>
          </p>
        </Empty>
      ) : (
        <WorkflowTable label="Workflows" rows={rows} onChange={again} />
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
