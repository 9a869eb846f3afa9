// The grid of a workflow: a column for each run, the latest at the right, and a row for each step.

import { useSignal } from "@preact/signals";
import { useRef } from "preact/hooks";
import type { RunSummary, Workflow } from "../../api/types";
import { plural, span } from "../../format";
import { Empty, ErrorMessage, Loading, MARKED, Panel, toneOf } from "../../parts/widgets";
import { median, tiny } from "./durations";
import { hrefOfSummary, monthOf, paramsText, useHistory } from "./history";
import { Pager } from "./pager";
import { signOf, stateOf, stepNames, stepOf } from "./steps";
import { durationsOf, samplesOf, TrendLine } from "./trends";
import { useSize } from "./size";

const POLL_MS = 3_000;
/** The widths of the columns in pixels, as in the style sheet. */
const WIDE = { names: 170, trend: 150 };
const NARROW = { names: 120, trend: 0 };
const CELL = { withDuration: 44, plain: 26 };
/** The runs that wait for their turn have no steps yet. During a backfill they would fill the whole grid. */
const STATES = "running,succeeded,failed,cancelled,expired";
const LEGEND = ["succeeded", "failed", "running", "waiting", "skipped", MARKED];

export function Grid({ workflow }: { workflow: Workflow }) {
  const isNarrow = matchMedia("(max-width: 760px)").matches;
  const showsDurations = useSignal(!isNarrow);
  const cursors = useSignal<string[]>([]);
  const box = useRef<HTMLDivElement>(null);

  const sides = isNarrow ? NARROW : WIDE;
  const room = useSize(box).width - sides.names - sides.trend;
  const columns = Math.max(1, Math.floor(room / (showsDurations.value ? CELL.withDuration : CELL.plain)));
  const { value, error, again } = useHistory(
    [
      ["workflow", workflow.name],
      ["state", STATES],
      ["cursor", cursors.value.at(-1) ?? ""],
    ],
    columns,
    POLL_MS,
  );
  const page = value.value;

  const tools = (
    <div class="buttons">
      <label class="check">
        <input
          type="checkbox"
          checked={showsDurations.value}
          onChange={() => (showsDurations.value = !showsDurations.value)}
        />{" "}
        Durations
      </label>
      <Pager cursors={cursors} next={page?.next_cursor} />
    </div>
  );
  return (
    <Panel title="Runs by step" id="runs" side={tools}>
      {error.value && <ErrorMessage what={error.value} onAgain={again} />}
      <div ref={box} class="scrolls">
        {page === null ? (
          <Loading what="its runs" />
        ) : (
          <Table
            workflow={workflow}
            runs={page.runs.slice(0, columns).reverse()}
            showsDurations={showsDurations.value}
          />
        )}
      </div>
      <ul class="legend">
        {LEGEND.map((state) => (
          <li key={state}>
            <span class={`grid-cell ${toneOf(state)}`} aria-hidden="true">
              {signOf(state)}
            </span>
            {state}
          </li>
        ))}
        <li>
          <span class="grid-cell retried" aria-hidden="true" />
          retried
        </li>
      </ul>
    </Panel>
  );
}

function Table({
  workflow,
  runs,
  showsDurations,
}: {
  workflow: Workflow;
  runs: RunSummary[];
  showsDurations: boolean;
}) {
  if (runs.length === 0) return <Empty title="No runs yet" />;
  const times = runs.map((run) => run.local_time.slice(0, 16));
  const zones = [...new Set(runs.map((run) => run.local_time.split(" ").at(-1)))];
  const sharesDays = new Set(times.map((time) => time.slice(0, 10))).size < runs.length;
  const longest = Math.max(1, ...runs.map((run) => run.duration_ms ?? 0));

  const head = (run: RunSummary, at: number) => {
    const time = times[at] ?? "";
    const beginsMonth = time.slice(0, 7) !== times[at - 1]?.slice(0, 7);
    return (
      <th key={run.id} scope="col" title={`${time}: ${span(run.duration_ms)}`}>
        <svg viewBox="0 0 10 10" preserveAspectRatio="none" aria-hidden="true">
          <rect
            class={`timeline-bar ${toneOf(stateOfRun(run))}`}
            x="2"
            width="6"
            y={10 - (10 * (run.duration_ms ?? 0)) / longest}
            height="10"
          />
        </svg>
        <b>{beginsMonth && monthOf(time.slice(0, 10))}</b>
        {Number(time.slice(8, 10))}
        {sharesDays && <small>{time.slice(11)}</small>}
      </th>
    );
  };
  const row = (step?: string) => {
    const samples = samplesOf(runs, step);
    return (
      <tr key={step} class={step === undefined ? "whole" : undefined}>
        <th scope="row">
          <span class="clip" title={step}>
            {step ?? "Whole run"}
          </span>
        </th>
        {runs.map((run, at) => (
          <td key={run.id}>
            <Cell run={run} name={step} time={times[at] ?? ""} showsDuration={showsDurations} />
          </td>
        ))}
        <td class="grid-trend">
          <div>
            <TrendLine samples={samples} />
            {span(median(durationsOf(samples)))}
          </div>
        </td>
      </tr>
    );
  };
  return (
    <table class={showsDurations ? "run-grid with-durations" : "run-grid"}>
      <thead>
        <tr>
          <th scope="col">
            <small>up to {span(longest)}</small>
            {times[0]?.slice(0, 4)}, {zones.join(", ")}
          </th>
          {runs.map(head)}
          <th scope="col" class="grid-trend">
            Trend, median
          </th>
        </tr>
      </thead>
      <tbody>
        {row()}
        {stepNames(workflow, runs).map(row)}
      </tbody>
    </table>
  );
}

function stateOfRun(run: RunSummary): string {
  return run.state === "succeeded" && Object.values(run.steps).some((step) => step.marked_done) ? MARKED : run.state;
}

/** Without the name of a step, it stands for the whole run. Only those cells take the focus, or a keyboard would have hundreds. */
function Cell({
  run,
  name,
  time,
  showsDuration,
}: {
  run: RunSummary;
  name?: string;
  time: string;
  showsDuration: boolean;
}) {
  const step = name === undefined ? undefined : stepOf(run, name);
  if (name !== undefined && step === undefined) return null;

  const state = step ? stateOf(step) : stateOfRun(run);
  const ms = (step ?? run).duration_ms ?? null;
  const tries = step ? step.attempts : run.round + 1;
  const facts = [
    state,
    ms !== null && `took ${span(ms)}`,
    step ? step.waited_ms > 0 && `waited ${span(step.waited_ms)}` : paramsText(run.params),
    tries > 1 && plural(tries, "attempt"),
    !run.stored && "summary only",
  ];
  const label = `${name ?? "The run"} for ${time}: ${facts.filter(Boolean).join(", ")}`;
  const duration = showsDuration && state === "succeeded" && ms !== null ? tiny(ms) : null;
  return (
    <a
      class={`grid-cell ${toneOf(state)}${tries > 1 ? " retried" : ""}`}
      href={hrefOfSummary(run, name)}
      title={label}
      aria-label={duration === null ? label : `${duration} ${label}`}
      tabIndex={step && -1}
    >
      {duration ?? signOf(state)}
    </a>
  );
}
