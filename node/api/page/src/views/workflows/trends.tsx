// How the duration of a workflow, and of each of its steps, changes over its runs.

import { useSignal } from "@preact/signals";
import type { RunSummary, Workflow } from "../../api/types";
import { plural, span } from "../../format";
import { Legend, type LegendEntry } from "../../parts/legend";
import { Empty, ErrorMessage, Loading, Panel } from "../../parts/widgets";
import { go } from "../../router";
import { growth, median } from "./durations";
import { dateOf, hrefOfSummary, useHistory } from "./history";
import { stepNames, stepOf } from "./steps";

const POLL_MS = 60_000;
const LIMITS = [30, 100, 400, 1_000];
const LEGEND: LegendEntry[] = [
  [<path key="duration" d="M0 12 5 5l5 4 6-6" />, "duration of successful runs, excluding waits"],
  [<path key="failure" class="failures" d="M8 3v10" />, "failure"],
];
/** A smaller change is taken for noise. */
const NOTABLE_GROWTH = 0.25;

export interface Sample {
  run: RunSummary;
  /** Only a success has one: what fails early has not become faster. */
  ms: number | null;
  hasFailed: boolean;
}

/** Without a step, those of the whole runs. */
export function samplesOf(runs: RunSummary[], step?: string): Sample[] {
  return runs.map((run) => {
    const one = step === undefined ? run : stepOf(run, step);
    const isMarked =
      step === undefined
        ? Object.values(run.steps).some((each) => each.marked_done)
        : stepOf(run, step)?.marked_done === true;
    const ms = one?.state === "succeeded" && !isMarked ? (one.duration_ms ?? null) : null;
    return { run, ms, hasFailed: one?.state === "failed" || isMarked };
  });
}

export function durationsOf(samples: Sample[]): number[] {
  return samples.flatMap(({ ms }) => ms ?? []);
}

/** A line from zero to the longest duration, with a tick for each failure. */
export function TrendLine({ samples, pointed }: { samples: Sample[]; pointed?: number | null }) {
  const longest = Math.max(1, ...durationsOf(samples));
  const points = samples.flatMap(({ ms }, at) =>
    ms === null ? [] : `${at + 0.5} ${(98 - (ms / longest) * 94).toFixed(1)}`,
  );
  const failures = samples.map(({ hasFailed }, at) => (hasFailed ? `M${at + 0.5} 100v-14` : ""));
  return (
    <svg class="trend-line" viewBox={`0 0 ${samples.length} 100`} preserveAspectRatio="none" aria-hidden="true">
      {points.length > 0 && <path d={`M${points.join("L")}h0`} />}
      <path class="failures" d={failures.join("")} />
      {typeof pointed === "number" && <path class="pointed" d={`M${pointed + 0.5} 0v100`} />}
    </svg>
  );
}

function Trend({ runs, step }: { runs: RunSummary[]; step?: string }) {
  const pointed = useSignal<number | null>(null);
  const samples = samplesOf(runs, step);
  const durations = durationsOf(samples);
  const change = growth(durations) ?? 0;
  const failures = samples.filter((one) => one.hasFailed).length;

  const sample = samples[pointed.value ?? -1];
  const point = (x: number, box: DOMRect) =>
    (pointed.value = Math.floor(((x - box.left) / box.width) * samples.length));
  const figures =
    durations.length === 0
      ? "no duration"
      : `median ${span(median(durations))} · longest ${span(Math.max(...durations))}`;
  return (
    <li class={step === undefined ? "whole" : undefined}>
      <div class="ends">
        <h3 class="clip" title={step}>
          {step ?? "Whole run"}
        </h3>
        {Math.abs(change) >= NOTABLE_GROWTH && (
          <span
            class={`badge ${change > 0 ? "warn" : "ok"}`}
            title="The newest quarter of these runs, compared with the oldest"
          >
            {Math.round(Math.abs(change) * 100)} % {change > 0 ? "longer" : "shorter"}
          </span>
        )}
      </div>
      <div
        onPointerMove={(event) => point(event.clientX, event.currentTarget.getBoundingClientRect())}
        onPointerLeave={() => (pointed.value = null)}
        onClick={() => sample && go(hrefOfSummary(sample.run, step))}
      >
        <TrendLine samples={samples} pointed={pointed.value} />
      </div>
      <small>
        {sample
          ? `${sample.run.local_time}: ${sample.hasFailed ? "failed" : span(sample.ms)}`
          : figures + (failures > 0 ? ` · ${failures} failed` : "")}
      </small>
    </li>
  );
}

export function Trends({ workflow }: { workflow: Workflow }) {
  const limit = useSignal(400);
  const { value, error, again } = useHistory(
    [
      ["workflow", workflow.name],
      ["state", "succeeded,failed"],
    ],
    limit.value,
    POLL_MS,
  );
  if (error.value !== null) return <ErrorMessage what={error.value} onAgain={again} />;
  if (value.value === null) return <Loading what="the history" />;

  const runs = value.value.runs.toReversed();
  const first = runs[0];
  const last = runs.at(-1);
  if (first === undefined || last === undefined) return <Empty title="No finished runs yet" />;

  const range = (
    <label class="inline">
      Last
      <select value={limit.value} onChange={(event) => (limit.value = Number(event.currentTarget.value))}>
        {LIMITS.map((one) => (
          <option key={one} value={one}>
            {plural(one, "run")}
          </option>
        ))}
      </select>
    </label>
  );
  return (
    <Panel title={`Durations from ${dateOf(first.local_time)} to ${dateOf(last.local_time)}`} id="trends" side={range}>
      <ul class="trends">
        <Trend runs={runs} />
        {stepNames(workflow, runs).map((name) => (
          <Trend key={name} runs={runs} step={name} />
        ))}
      </ul>
      <Legend entries={LEGEND} symbolClass="trend-line" />
    </Panel>
  );
}
