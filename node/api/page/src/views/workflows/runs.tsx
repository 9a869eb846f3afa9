// The table of runs, of one workflow or of all, with filters that stand in the address.

import { useSignal } from "@preact/signals";
import { RETRIABLE, type RunSummary, type WorkflowPage } from "../../api/types";
import { plural, shortId, span } from "../../format";
import { useResource } from "../../live/resource";
import { FilterInput } from "../../parts/filter_input";
import { Badge, DataTable, Empty, ErrorMessage, Loading, Prose, StateBadge } from "../../parts/widgets";
import { may } from "../../rights";
import { hrefOf, setInQuery, where } from "../../router";
import { continueMany } from "./continue_many";
import { DAY_MS, hrefOfSummary, paramsText, useHistory } from "./history";
import { Pager } from "./pager";

const POLL_MS = 5_000;
const NAMES_POLL_MS = 60_000;
const ROWS = 50;
const STATES = ["succeeded", "failed", "running", "blocked", "scheduled", "cancelled", "expired"];
const FIELDS = ["workflow", "state", "since", "until", "param"];
/** Of the steps in a remark, so many are named. */
const NAMED = 3;

/** A date counts in the time zone of each workflow, as its runs are shown. `until` is the first date that is left out, while
 * its field shows the last one that is included. Links from other views have times instead. */
function DayInput({ field }: { field: "since" | "until" }) {
  const isEnd = field === "until";
  const dateOf = (time: number) => (Number.isNaN(time) ? "" : new Date(time).toISOString().slice(0, 10));
  const shown = dateOf(Date.parse(where.value.query.get(field) ?? "") - Number(isEnd));

  const change = (day: string) => {
    const bound = Date.parse(day) + (isEnd ? DAY_MS : 0);
    // While a year is being typed, it is 2, 20 and 202.
    if (day === "" || bound > 0) setInQuery(field, dateOf(bound));
  };
  return <input type="date" defaultValue={shown} onChange={(event) => change(event.currentTarget.value)} />;
}

export function RunsView({ workflow }: { workflow?: string }) {
  const { query } = where.value;
  const filter = new URLSearchParams([...query].filter(([name, value]) => FIELDS.includes(name) && value !== ""));
  if (workflow !== undefined) filter.set("workflow", workflow);
  return (
    <>
      <form class="filter" role="search" aria-label="Filter runs" onSubmit={(event) => event.preventDefault()}>
        {workflow === undefined && (
          <label>
            Workflow
            <WorkflowInput />
          </label>
        )}
        <label>
          State
          <select value={query.get("state") ?? ""} onChange={(event) => setInQuery("state", event.currentTarget.value)}>
            <option value="">all</option>
            {STATES.map((one) => (
              <option key={one} value={one}>
                {one}
              </option>
            ))}
          </select>
        </label>
        <label>
          Parameter
          <FilterInput field="param" placeholder="name=value" />
        </label>
        <label>
          {" "}
          From <DayInput field="since" />
        </label>
        <label>
          {" "}
          To <DayInput field="until" />
        </label>
      </form>
      <Table key={filter.toString()} filter={filter} namesWorkflow={workflow === undefined} />
    </>
  );
}

/** A misspelt name would look like a workflow without runs. */
function WorkflowInput() {
  const names = useResource<WorkflowPage>(
    "v1/workflows?consistency=local",
    ["reset"],
    NAMES_POLL_MS,
  ).value.value?.workflows.map(({ name }) => name);
  const chosen = where.value.query.get("workflow");
  return (
    <>
      <FilterInput field="workflow" placeholder="all" list="workflow-names" />
      <datalist id="workflow-names">
        {names?.map((name) => (
          <option key={name} value={name} />
        ))}
      </datalist>
      {chosen && names?.includes(chosen) === false && (
        <small class="schedule-warning" role="status">
          Workflow not found.
        </small>
      )}
    </>
  );
}

function canContinue(run: RunSummary): boolean {
  return run.stored && !run.trial && RETRIABLE.has(run.state);
}

function Table({ filter, namesWorkflow }: { filter: URLSearchParams; namesWorkflow: boolean }) {
  const cursors = useSignal<string[]>([]);
  const selected = useSignal<string[]>([]);
  const { value, error, again } = useHistory(
    [...filter, ["with_trials", "true"], ["cursor", cursors.value.at(-1) ?? ""]],
    ROWS,
    POLL_MS,
  );
  const failure = error.value !== null && <ErrorMessage what={error.value} onAgain={again} />;
  if (value.value === null) return failure || <Loading what="runs" />;
  const { runs, next_cursor } = value.value;
  if (runs.length === 0 && cursors.value.length === 0)
    return (
      <Empty title="No matching runs">
        <p>
          To create a run, start a <a href={hrefOf("workflows")}>workflow</a>.
        </p>
      </Empty>
    );

  // A run that has left the table is no longer selected, because the user can't see it.
  const ids = selected.value.filter((id) => runs.some((run) => run.id === id && canContinue(run)));
  const toggle = (id: string) => (selected.value = ids.includes(id) ? ids.filter((one) => one !== id) : [...ids, id]);
  const changed = () => {
    selected.value = [];
    again();
  };
  const state = (filter.get("state") ?? "failed") as RunSummary["state"];
  const matching = new URLSearchParams(filter);
  matching.set("state", state);

  return (
    <>
      {failure}
      <div class="bar">
        <span class="buttons">
          {ids.length > 0 && (
            <button type="button" class="primary" onClick={() => continueMany(ids, changed)}>
              Retry {ids.length} selected…
            </button>
          )}
          {ids.length === 0 && RETRIABLE.has(state) && may("run") && (
            <button type="button" onClick={() => continueMany(matching, changed)}>
              Retry all {state}…
            </button>
          )}
        </span>
        <Pager cursors={cursors} next={next_cursor} />
      </div>
      <DataTable label="Runs, newest first">
        <table class="runs">
          <thead>
            <tr>
              <th scope="col">
                <span class="offscreen">Select</span>
              </th>
              <th scope="col">Run</th>
              <th scope="col">State</th>
              <th scope="col" class="num">
                {" "}
                Duration{" "}
              </th>
              <th scope="col">Parameters</th>
              <th scope="col">Notes</th>
            </tr>
          </thead>
          <tbody>
            {runs.map((run) => (
              <tr key={run.id}>
                <td>
                  {canContinue(run) && may("run") && (
                    <input
                      type="checkbox"
                      checked={ids.includes(run.id)}
                      aria-label={`Select the run for ${run.local_time}`}
                      onChange={() => toggle(run.id)}
                    />
                  )}
                </td>
                <th scope="row">
                  <a href={hrefOfSummary(run)}>{namesWorkflow ? run.workflow : run.local_time}</a>
                  {run.trial && <Badge word="trial" tone="calm" />}
                  <small>
                    {namesWorkflow ? run.local_time : shortId(run.id)}
                    {run.backfill && ", backfill"}
                  </small>
                </th>
                <td>
                  <StateBadge state={run.state} />
                </td>
                <td class="num">{span(run.duration_ms)}</td>
                <td>{paramsText(run.params)}</td>
                <td>
                  <Remarks run={run} />
                </td>
              </tr>
            ))}
          </tbody>
        </table>
      </DataTable>
    </>
  );
}

function Remarks({ run }: { run: RunSummary }) {
  const steps = Object.entries(run.steps);
  const named = (some: typeof steps) =>
    some.length > NAMED ? plural(some.length, "step") : some.map(([name]) => name).join(", ");
  const marked = named(steps.filter(([, step]) => step.marked_done));
  const retried = named(steps.filter(([, step]) => step.attempts > 1));
  const notes = [
    retried && `${retried} retried`,
    run.round > 0 && `retried ${plural(run.round, "time")}`,
    !run.stored && "summary only",
  ];
  return (
    <>
      {run.error && (
        <span class="job-error">
          <Prose text={run.error} />
        </span>
      )}
      {marked && <b class="block schedule-warning">✎ {marked} marked as done</b>}
      <small>{notes.filter(Boolean).join(" · ")}</small>
    </>
  );
}
