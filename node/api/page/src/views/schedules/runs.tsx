// The last runs of a schedule as a strip, and the colours of its status.

import type { Run, Schedule, ScheduleStatus } from "../../api/types";
import { moment, span } from "../../format";
import { type Tone, toneOf } from "../../parts/widgets";
import { hrefOf, hrefOfJob } from "../../router";

export const STATUS_TONE: Record<ScheduleStatus, Tone> = {
  failing: "bad",
  late: "bad",
  missed: "warn",
  cancelled: "calm",
  incomplete: "bad",
  ok: "ok",
  new: "calm",
  paused: "calm",
  dismissed: "calm",
  rejected: "calm",
};
const WITHOUT_JOB: Record<string, Tone> = { skipped: "warn", missed: "warn", refused: "bad" };
/** The places in a strip, and the measures of each, in pixels. */
export const PLACES = 20;
const STEP = 9;
const HEIGHT = 24;
const HEIGHT_MIN = 10;
/** The id of a group ends like this, and no id of a job does. */
const GROUP_ENDING = "00000";

export function needsAttention(row: Pick<Schedule, "status">): boolean {
  return STATUS_TONE[row.status] === "bad" || STATUS_TONE[row.status] === "warn";
}

export function toneOfRun(state: string): Tone {
  return WITHOUT_JOB[state] ?? toneOf(state);
}

export function hrefOfRun(id: string): string {
  return id.endsWith(GROUP_ENDING) ? hrefOf("jobs", { group: id }) : hrefOfJob(id);
}

/** Counts the runs by state, like `18 succeeded, 2 failed`. */
function summary(runs: Run[]): string {
  const counts = new Map<string, number>();
  for (const { state } of runs) counts.set(state, (counts.get(state) ?? 0) + 1);
  return [...counts].map(([state, number]) => `${number} ${state}`).join(", ");
}

/** The newest run is at the right. A bar is as high as its run was long. A failure has a dot below it, and a time without a run
 * is only a dash, so the strip can be read without its colours. */
export function Strip({ row, href }: { row: Pick<Schedule, "name" | "runs">; href?: string }) {
  if (row.runs.length === 0) return <span class="muted">No runs yet</span>;
  const longest = Math.max(1, ...row.runs.map((run) => run.duration_ms ?? 0));
  const bar = (run: Run, age: number) => {
    const x = (PLACES - 1 - age) * STEP;
    const height =
      run.job === null
        ? 4
        : HEIGHT_MIN + (HEIGHT - HEIGHT_MIN) * (run.duration_ms === null ? 0.5 : run.duration_ms / longest);
    const tone = toneOfRun(run.state);
    return (
      <g key={age} class={tone}>
        <title>{`${moment(run.time)}: ${run.state}${run.duration_ms === null ? "" : ` after ${span(run.duration_ms)}`}`}</title>
        <rect x={x} y={HEIGHT - height} width={STEP - 2} height={height} rx="1.5" />
        {tone === "bad" && <circle cx={x + STEP / 2 - 1} cy={HEIGHT + 4} r="2" />}
      </g>
    );
  };
  return (
    <a
      class="strip"
      href={href ?? hrefOf("jobs", { schedule: row.name })}
      aria-label={`Recent runs of ${row.name}: ${summary(row.runs)}`}
    >
      <svg width={PLACES * STEP} height={HEIGHT + 6} viewBox={`0 0 ${PLACES * STEP} ${HEIGHT + 6}`} aria-hidden="true">
        {row.runs.map(bar)}
      </svg>
    </a>
  );
}
