// The days of a workflow by month, the latest month first. A day shows the worst state of its runs.

import { now } from "../../api/client";
import { ENDED, RETRIABLE, type RunSummary, type Workflow } from "../../api/types";
import { count, plural } from "../../format";
import { Empty, ErrorMessage, Loading, Panel } from "../../parts/widgets";
import { dateOf, DAY_MS, hrefOfDates, hrefOfSummary, inZone, monthOf, useHistory } from "./history";

const POLL_MS = 30_000;
const RUNS_MAX = 10_000;
/** Months without any run are drawn only this far back. */
const MONTHS_FILLED = 14;
const WEEKDAYS = ["M", "T", "W", "T", "F", "S", "S"];
const LEGEND = [
  ["ok", "succeeded"],
  ["bad", "failed"],
  ["busy", "in progress"],
  ["cancelled", "cancelled"],
  ["retried", "retried, rerun or marked as done"],
];

/** Whether a later success, with the same parameters and in the same period, has done a run's work. */
function isRedone(run: RunSummary, runs: RunSummary[]): boolean {
  const isInPeriod = (time: string) => time >= run.time && (run.period_end === null || time < run.period_end);
  const hasSameParams = (other: RunSummary) => JSON.stringify(other.params) === JSON.stringify(run.params);
  return runs.some(
    (other) => other.state === "succeeded" && other.id > run.id && isInPeriod(other.time) && hasSameParams(other),
  );
}

function lookOf(runs: RunSummary[]): string {
  const counting = runs.filter((run) => !RETRIABLE.has(run.state) || !isRedone(run, runs));
  const again = counting.length < runs.length || runs.some((run) => run.round > 0) ? " retried" : "";

  if (counting.some((run) => run.state === "failed" || run.state === "expired")) return `bad${again}`;
  if (counting.some((run) => !ENDED.has(run.state))) return `busy${again}`;
  return (counting.some((run) => run.state === "cancelled") ? "cancelled" : "ok") + again;
}

function Day({ date, runs }: { date: string; runs: RunSummary[] }) {
  const number = Number(date.slice(8));
  const latest = runs[0];
  if (latest === undefined) return <span title={`${date}: no run`}>{number}</span>;

  const states = [...new Set(runs.map((run) => run.state))];
  const label = `${number} ${monthOf(date)} ${date.slice(0, 4)}: ${states.map((state) => `${runs.filter((run) => run.state === state).length} ${state}`).join(", ")}`;
  const href = runs.length === 1 ? hrefOfSummary(latest) : hrefOfDates(latest.workflow, date, date);
  return (
    <a class={`grid-cell ${lookOf(runs)}`} href={href} title={label} aria-label={label}>
      {number}
    </a>
  );
}

function Month({ month, days }: { month: string; days: Map<string, RunSummary[]> }) {
  const first = new Date(`${month}-01`);
  const dates = Array.from({ length: 31 }, (_, at) =>
    new Date(first.getTime() + at * DAY_MS).toISOString().slice(0, 10),
  );
  const daysSinceMonday = (first.getUTCDay() + 6) % 7;
  return (
    <li>
      <h3>
        {monthOf(`${month}-01`)} {month.slice(0, 4)}
      </h3>
      <div class="month">
        {WEEKDAYS.map((letter, at) => (
          <span key={at} aria-hidden="true">
            {letter}
          </span>
        ))}
        {daysSinceMonday > 0 && <span style={{ gridColumn: `span ${daysSinceMonday}` }} />}
        {dates
          .filter((date) => date.startsWith(month))
          .map((date) => (
            <Day key={date} date={date} runs={days.get(date) ?? []} />
          ))}
      </div>
    </li>
  );
}

function monthsOf(dates: string[], today: string): string[] {
  const months = new Set(dates.map((date) => date.slice(0, 7)));
  const earliest = [...months].sort()[0] ?? "";
  const first = new Date(`${today.slice(0, 7)}-01`);
  for (let back = 0; back < MONTHS_FILLED && first.toISOString() > earliest; back += 1) {
    months.add(first.toISOString().slice(0, 7));
    first.setUTCMonth(first.getUTCMonth() - 1);
  }
  return [...months].sort().reverse();
}

export function Calendar({ workflow }: { workflow: Workflow }) {
  const { value, error, again } = useHistory(
    [
      ["workflow", workflow.name],
      ["without_steps", "true"],
    ],
    RUNS_MAX,
    POLL_MS,
  );
  if (error.value !== null) return <ErrorMessage what={error.value} onAgain={again} />;
  if (value.value === null) return <Loading what="the history" />;
  const { runs, next_cursor } = value.value;
  if (runs.length === 0) return <Empty title="No runs yet" />;

  const days = new Map<string, RunSummary[]>();
  for (const run of runs) {
    const date = dateOf(run.local_time);
    if (!days.has(date)) days.set(date, []);
    days.get(date)?.push(run);
  }

  const dates = [...days.keys()];
  const failed = runs.filter((run) => run.state === "failed").length;
  return (
    <Panel
      title={`Days in ${workflow.local_zone}`}
      id="calendar"
      side={
        <span class="figure">
          {plural(runs.length, "run")}, {count(failed)} failed
        </span>
      }
    >
      {next_cursor && (
        <p class="warning">
          Showing the latest {count(RUNS_MAX)} runs. See the Runs tab for more on {dates.at(-1)} and earlier.
        </p>
      )}
      <ul class="calendar">
        {monthsOf(dates, dateOf(inZone(now(), workflow.local_zone))).map((month) => (
          <Month key={month} month={month} days={days} />
        ))}
      </ul>
      <ul class="legend">
        {LEGEND.map(([look, words]) => (
          <li key={look}>
            <span class={`grid-cell ${look}`} aria-hidden="true">
              1
            </span>
            {words}
          </li>
        ))}
      </ul>
    </Panel>
  );
}
