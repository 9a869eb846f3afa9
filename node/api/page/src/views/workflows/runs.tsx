// The table of runs, of one workflow or of all, with filters that stand in the address.

import { useSignal } from "@preact/signals";
import { RETRIABLE, type RunSummary } from "../../api/types";
import { moment, plural, shortId, span } from "../../format";
import { FilterInput } from "../../parts/filter_input";
import { Badge, DataTable, Empty, ErrorMessage, Loading, Prose, StateBadge } from "../../parts/widgets";
import { may } from "../../rights";
import { hrefOfWorkflow, setInQuery, where } from "../../router";
import { continueMany } from "./continue_many";
import { hrefOfSummary, paramsText, useHistory } from "./history";
import { Pager } from "./pager";

const POLL_MS = 5_000;
const ROWS = 50;
const STATES = ["succeeded", "failed", "running", "blocked", "scheduled", "cancelled", "expired"];
const FIELDS = ["workflow", "state", "since", "until", "param"];
/** Of the steps in a remark, so many are named. */
const NAMED = 3;

/** The address has times. `until` is the first one that is left out, while its field shows the last day that is included. */
function DayInput({ field }: { field: "since" | "until" }) {
  const isEnd = field === "until";
  const time = Date.parse(where.value.query.get(field) ?? "") - Number(isEnd);
  const change = (day: string) => {
    const bound = new Date(`${day}T${isEnd ? "24" : "00"}:00`);
    // While a year is being typed, it is 2, 20 and 202.
    if (day === "" || bound.getTime() > 0) setInQuery(field, day && bound.toISOString());
  };
  return (
    <input
      type="date"
      defaultValue={Number.isNaN(time) ? "" : moment(new Date(time).toISOString()).slice(0, 10)}
      onChange={(event) => change(event.currentTarget.value)}
    />
  );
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
            <FilterInput field="workflow" placeholder="all" />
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
          First day
          <DayInput field="since" />
        </label>
        <label>
          Last day
          <DayInput field="until" />
        </label>
      </form>
      <Table key={filter.toString()} filter={filter} namesWorkflow={workflow === undefined} />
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
  if (error.value !== null) return <ErrorMessage what={error.value} onAgain={again} />;
  if (value.value === null) return <Loading what="runs" />;
  const { runs, next_cursor } = value.value;
  if (runs.length === 0 && cursors.value.length === 0) return <Empty title="No matching runs" />;

  const ids = selected.value;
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
      <div class="bar">
        <span class="buttons">
          {ids.length > 0 && (
            <button type="button" class="primary" onClick={() => continueMany(ids, changed)}>
              Continue {ids.length} selected …
            </button>
          )}
          {ids.length === 0 && RETRIABLE.has(state) && may("run") && (
            <button type="button" onClick={() => continueMany(matching, changed)}>
              Continue all {state} …
            </button>
          )}
        </span>
        <Pager cursors={cursors} next={next_cursor} />
      </div>
      <DataTable label="Runs, latest time first">
        <table class="runs">
          <thead>
            <tr>
              <th scope="col">
                <span class="offscreen">Select</span>
              </th>
              <th scope="col">For</th>
              <th scope="col">State</th>
              <th scope="col" class="num">
                Took
              </th>
              <th scope="col">Parameters</th>
              <th scope="col">Remarks</th>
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
                      aria-label={`Select the run for ${moment(run.time)}`}
                      onChange={() => toggle(run.id)}
                    />
                  )}
                </td>
                <th scope="row">
                  <a href={hrefOfSummary(run)}>{moment(run.time)}</a>
                  {run.trial && <Badge word="trial" tone="calm" />}
                  <small>
                    {namesWorkflow ? <a href={hrefOfWorkflow(run.workflow)}>{run.workflow}</a> : shortId(run.id)}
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
    run.round > 0 && `continued ${plural(run.round, "time")}`,
    !run.stored && "only the summary is left",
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
