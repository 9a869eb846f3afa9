// All scheduled work around now: a row for each workflow or schedule, with a bar for each run and a ring for each coming time.

import { useSignal } from "@preact/signals";
import { moment, plural, span } from "../../format";
import { Legend, type LegendEntry } from "../../parts/legend";
import { Empty, Panel, useNow } from "../../parts/widgets";
import { go } from "../../router";
import { PLACES, toneOfRun } from "../schedules/runs";
import type { PastRun, Work } from "./work";

const HOUR_MS = 3_600_000;
const TICK_MS = 10_000;

interface Range {
  label: string;
  /** How far it reaches before now, and after now. */
  reachMs: number;
  stepMs: number;
}

const HOUR: Range = { label: "± 1 hour", reachMs: HOUR_MS, stepMs: HOUR_MS / 2 };
const HALF_DAY: Range = { label: "± 12 hours", reachMs: 12 * HOUR_MS, stepMs: 4 * HOUR_MS };
const DAY: Range = { label: "± 24 hours", reachMs: 24 * HOUR_MS, stepMs: 12 * HOUR_MS };

const bar = (tone: string) => <line class={`run ${tone}`} x1="8" x2="8.1" y1="8" y2="8" />;
const LEGEND: LegendEntry[] = [
  [bar("ok"), "succeeded"],
  [bar("bad"), "failed"],
  [bar("busy"), "running"],
  [<circle key="upcoming" cx="8" cy="8" r="4" />, "upcoming"],
  [<line key="now" class="now" x1="8" x2="8" y2="16" />, "now"],
  [
    <text key="more" x="8" y="11">
      …
    </text>,
    "more may exist",
  ],
];

/** Places times on the axis, whose middle is now. */
class Axis {
  constructor(
    readonly now: number,
    readonly range: Range,
  ) {}

  has(time: number): boolean {
    return Math.abs(time - this.now) <= this.range.reachMs;
  }

  at(time: number): string {
    return this.width(Math.max(0, time - this.now + this.range.reachMs));
  }

  width(ms: number): string {
    return `${(50 * ms) / this.range.reachMs}%`;
  }

  endOf(run: PastRun): number {
    return run.state === "running" ? this.now : Date.parse(run.time) + (run.duration_ms ?? 0);
  }

  /** Round times of the browser's clock. None is so close to an end that its label would be cut off. */
  ticks(): number[] {
    const { reachMs, stepMs } = this.range;
    const offsetMs = new Date(this.now).getTimezoneOffset() * 60_000;
    const first = Math.ceil((this.now - reachMs - offsetMs) / stepMs) * stepMs + offsetMs;
    const all = Array.from({ length: (2 * reachMs) / stepMs }, (_, number) => first + number * stepMs);
    return all.filter((time) => Math.abs(time - this.now) < reachMs * 0.92);
  }
}

interface Row {
  work: Work;
  runs: PastRun[];
  next: string[];
}

/** Work with a failure comes first. Then comes the work that is nearest to now. */
function rowsOf(all: Work[], axis: Axis): Row[] {
  const rows = all.map((work) => ({
    work,
    runs: work.runs.filter((run) => axis.has(axis.endOf(run))),
    next: work.next.filter((time) => axis.has(Date.parse(time))),
  }));
  const isFine = ({ runs }: Row) => Number(!runs.some((run) => toneOfRun(run.state) === "bad"));
  const distance = ({ runs, next }: Row) => {
    const times = [...runs.map((run) => axis.endOf(run)), ...next.map(Date.parse)];
    return Math.min(...times.map((time) => Math.abs(time - axis.now)));
  };
  return rows
    .filter((row) => row.runs.length + row.next.length > 0)
    .toSorted((a, b) => isFine(a) - isFine(b) || distance(a) - distance(b));
}

export function WorkTimeline({ work }: { work: Work[] }) {
  const range = useSignal(HALF_DAY);
  const axis = new Axis(useNow(TICK_MS), range.value);
  const rows = rowsOf(work, axis);

  const choice = (
    <div class="buttons" role="group" aria-label="Timeline range">
      {[HOUR, HALF_DAY, DAY].map((one) => (
        <button type="button" key={one.label} aria-pressed={one === range.value} onClick={() => (range.value = one)}>
          {one.label}
        </button>
      ))}
    </div>
  );
  return (
    <Panel title="Timeline" id="work-timeline" side={choice}>
      {rows.length === 0 ? (
        <Empty title="No past or upcoming runs in this range" />
      ) : (
        <ol class="lanes">
          <li class="axis" aria-hidden="true">
            <span class="clip muted">{new Intl.DateTimeFormat().resolvedOptions().timeZone}</span>
            <svg class="lane">
              {axis.ticks().map((time) => (
                <text key={time} x={axis.at(time)} y="14">
                  {moment(new Date(time).toISOString()).slice(11, 16)}
                </text>
              ))}
            </svg>
          </li>
          {rows.map((row) => (
            <Lane key={row.work.name} row={row} axis={axis} />
          ))}
        </ol>
      )}
      <Legend entries={LEGEND} symbolClass="lane" />
    </Panel>
  );
}

function Lane({ row: { work, runs, next }, axis }: { row: Row; axis: Axis }) {
  const failed = runs.filter((run) => toneOfRun(run.state) === "bad").length;
  const label = `${plural(runs.length, "run")}, ${failed} failed, ${plural(next.length, "upcoming run")}`;

  // The API tells only the last runs and the next few times.
  const earliest = runs.length === PLACES ? runs.at(-1)?.time : undefined;
  const latest = next.length === work.next.length ? next.at(-1) : undefined;

  return (
    <li>
      <a class="clip" href={work.href}>
        {work.name}
      </a>
      <svg class="lane" role="img" aria-label={label}>
        {axis.ticks().map((time) => (
          <line key={time} class="tick" x1={axis.at(time)} x2={axis.at(time)} y2="100%" />
        ))}
        <line class="now" x1="50%" x2="50%" y2="100%" />
        {earliest && (
          <text x={axis.at(Date.parse(earliest))} dx="-12" y="14">
            …
          </text>
        )}
        {latest && (
          <text x={axis.at(Date.parse(latest))} dx="14" y="14">
            …
          </text>
        )}
        {next.map((time) => (
          <circle key={time} cx={axis.at(Date.parse(time))} cy="12" r="4">
            <title>{moment(time)}</title>
          </circle>
        ))}
        {runs.toReversed().map((run) => (
          <Bar key={run.href + run.time} run={run} axis={axis} />
        ))}
      </svg>
    </li>
  );
}

/** A line with square ends, so that a short run still has a width. A failure is larger, and can be told without its colour. */
function Bar({ run, axis }: { run: PastRun; axis: Axis }) {
  return (
    <line
      class={`run ${toneOfRun(run.state)}`}
      x1={axis.at(Date.parse(run.time))}
      x2={axis.at(axis.endOf(run))}
      y1="12"
      y2="12"
      onClick={() => go(run.href)}
    >
      <title>{`${run.state}${run.duration_ms === null ? "" : ` after ${span(run.duration_ms)}`}`}</title>
    </line>
  );
}
