// When each step of a run has waited and executed, with a bar for each attempt.

import { useSignal } from "@preact/signals";
import type { RunStep, WorkflowRun } from "../../api/types";
import { moment, span } from "../../format";
import { Legend, type LegendEntry } from "../../parts/legend";
import { toneOf, useNow } from "../../parts/widgets";
import { signOf, stateOf } from "./steps";
import { type Span, timeScale } from "./time_scale";

const WIDTH = 1_000;
const BAR_MIN = 4;

const LEGEND: LegendEntry[] = [
  [<rect key="attempt" class="timeline-bar ok" y="3" width="16" height="10" />, "attempt"],
  [<rect key="waiting" class="timeline-bar calm" y="7" width="16" height="2" />, "waiting"],
];
const IDLE: LegendEntry = [<rect key="idle" class="timeline-cut" width="16" height="16" />, "idle (shortened)"];
/** Between any two steps lies a moment. Only a longer cut is shaded. */
const SHADED_MS_MIN = 1_000;

export function Timeline({
  run,
  steps,
  onChoose,
}: {
  run: WorkflowRun;
  steps: [string, RunStep][];
  onChoose: (name: string) => void;
}) {
  const isToScale = useSignal(false);
  const time = useNow();
  const end = run.finished_at === null ? time : Date.parse(run.finished_at);
  const spanOf = (from: string, to: string | null): Span => [
    Date.parse(from),
    Math.max(Date.parse(from), to === null ? end : Date.parse(to)),
  ];
  const workOf = (step: RunStep) => step.executions.map((one) => spanOf(one.started_at, one.finished_at));

  const work = steps.flatMap(([, step]) => workOf(step));
  const whole: Span = [Date.parse(run.created_at), work.reduce((last, [, to]) => Math.max(last, to), end)];
  const { at, cuts } = timeScale(whole, isToScale.value ? [whole] : work);
  const extent = ([from, to]: Span, least = 0) => ({
    x: at(from) * WIDTH,
    width: Math.max(least, (at(to) - at(from)) * WIDTH),
  });
  const shades = cuts
    .filter(([from, to]) => to - from >= SHADED_MS_MIN)
    .map((cut) => extent(cut))
    .map(({ x, width }) => `M${x} 0h${width}v24H${x}z`)
    .join("");

  const bars = (step: RunStep) =>
    workOf(step).map((one, number, all) => {
      const hasFailed = number < all.length - 1 || step.state === "retrying";
      return (
        <rect
          key={number}
          class={`timeline-bar ${hasFailed ? "bad" : toneOf(step.state)}`}
          {...extent(one, BAR_MIN)}
          y="6"
          height="12"
        >
          <title>{`${moment(step.executions[number]?.started_at)}: ${span(one[1] - one[0])}`}</title>
        </rect>
      );
    });
  const choice = (
    <label class="check">
      <input type="checkbox" checked={isToScale.value} onChange={() => (isToScale.value = !isToScale.value)} /> Show
      waiting time to scale
    </label>
  );
  return (
    <div class="fills">
      <ol class="step-times">
        <li class="muted" aria-hidden="true">
          <span />
          <span class="ends">
            <span>{moment(run.created_at).slice(11)}</span>
            <span>{run.finished_at === null ? "now" : moment(run.finished_at).slice(11)}</span>
          </span>
          <span class="num">Duration</span>
          <span class="num waited">Waited</span>
        </li>
        {steps.map(([name, step]) => (
          <li key={name}>
            <button
              type="button"
              class="quiet clip"
              title={name}
              aria-label={`${name}: ${stateOf(step)}`}
              onClick={() => onChoose(name)}
            >
              {signOf(stateOf(step))} {name}
            </button>
            <svg viewBox={`0 0 ${WIDTH + BAR_MIN} 24`} preserveAspectRatio="none" aria-hidden="true">
              <path class="timeline-cut" d={shades} />
              {step.ready_at && (
                <rect
                  class="timeline-bar calm"
                  {...extent(spanOf(step.ready_at, step.finished_at))}
                  y="11"
                  height="2"
                />
              )}
              {bars(step)}
            </svg>
            <span class="num">
              {step.duration_ms === null ? (
                <span class="muted">{step.marked_done ? "marked" : step.state}</span>
              ) : (
                span(step.duration_ms)
              )}
            </span>
            <span class="num muted waited">{step.waited_ms > 0 && span(step.waited_ms)}</span>
          </li>
        ))}
      </ol>
      <Legend entries={shades === "" ? LEGEND : [...LEGEND, IDLE]} />
      {choice}
    </div>
  );
}
