// What ran last night, and what comes next.

import { count } from "../../format";
import { Ago, Badge, Panel, type Tone, useNow } from "../../parts/widgets";
import { hrefOf } from "../../router";
import { toneOfRun } from "../schedules/runs";
import { DAY_MS } from "../workflows/history";
import type { PastRun, Work } from "./work";
import { now } from "../../api/client";

const ROWS = 5;
const TICK_MS = 10_000;
const WORST_FIRST: Tone[] = ["bad", "warn", "busy", "calm", "ok"];

/** Each workflow or schedule counts once, with its latest run, so one that runs each minute does not drown the others. */
export function LastDay({ work }: { work: Work[] }) {
  const since = useNow(TICK_MS) - DAY_MS;
  // A run that was started for a future date mustn't hide the outcome of today's.
  const isDue = (run: PastRun) => Date.parse(run.time) <= now() + TICK_MS;
  const rank = (state: string) => WORST_FIRST.indexOf(toneOfRun(state));
  const latest = work
    .flatMap(({ name, runs }) => {
      const run = runs
        .filter(isDue)
        .toSorted((a, b) => b.time.localeCompare(a.time) || rank(a.state) - rank(b.state))[0];
      return run && Date.parse(run.time) >= since ? [{ name, ...run }] : [];
    })
    .toSorted((a, b) => rank(a.state) - rank(b.state) || b.time.localeCompare(a.time));

  const counts = new Map<string, number>();
  for (const { state } of latest) counts.set(state, (counts.get(state) ?? 0) + 1);
  const summary = [...counts].map(([state, number]) => `${count(number)} ${state}`).join(", ");

  return (
    <Panel title="Last 24 hours" id="last-day" side={<a href={hrefOf("runs")}>All runs</a>}>
      <p class="figure">{latest.length === 0 ? "No runs." : `Latest run of each workflow and schedule: ${summary}`}</p>
      <ul class="digest">
        {latest.slice(0, ROWS).map((run) => (
          <li key={run.name}>
            <a class="clip" href={run.href}>
              {run.name}
            </a>
            <span>
              <Badge word={run.state} tone={toneOfRun(run.state)} />
            </span>
            <span class="num muted">
              <Ago at={run.time} tick={TICK_MS} />
            </span>
          </li>
        ))}
      </ul>
    </Panel>
  );
}

export function Upcoming({ work }: { work: Work[] }) {
  const until = useNow(TICK_MS) + DAY_MS;
  const planned = work
    .flatMap((one) => (one.next[0] ? [{ ...one, at: one.next[0] }] : []))
    .toSorted((a, b) => a.at.localeCompare(b.at));
  const withinDay = planned.filter(({ at }) => Date.parse(at) <= until).length;

  return (
    <Panel title="Upcoming" id="upcoming">
      <p class="figure">
        {planned.length === 0 ? "Nothing is scheduled." : `${count(withinDay)} due in the next 24 hours`}
      </p>
      <ul class="digest">
        {planned.slice(0, ROWS).map(({ name, href, times, at }) => (
          <li key={name}>
            <a class="clip" href={href}>
              {name}
            </a>
            <span class="clip muted" title={times}>
              {times}
            </span>
            <span class="num">
              <Ago at={at} />
            </span>
          </li>
        ))}
      </ul>
    </Panel>
  );
}
