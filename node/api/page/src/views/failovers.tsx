// The recorded failovers: the length of each phase, and the affected jobs.

import type { Failover } from "../api/types";
import { count, plural, moment, shortId } from "../format";
import { useResource } from "../live/resource";
import { Ago, Badge, Empty, Loading, type Tone, ErrorMessage } from "../parts/widgets";
import { hrefOfJob } from "../router";

const FATE_TONE: Record<string, Tone> = { open: "calm", kept: "ok", adopted: "ok", retried: "warn", duplicate: "bad" };
const PHASES = [
  ["suspected", "suspected"],
  ["confirmed", "confirmed by a majority"],
  ["elected", "elected"],
  ["reconciled", "running jobs reconciled"],
  ["first_dispatch", "first job dispatched"],
] as const;

export function Failovers() {
  const { value, error, again } = useResource<{ failovers: Failover[] }>(
    "v1/cluster/failovers?consistency=local",
    ["cluster.", "reset"],
    10_000,
  );
  if (value.value === null)
    return error.value === null ? <Loading what="failovers" /> : <ErrorMessage what={error.value} onAgain={again} />;
  // A cluster's first election replaced no dispatcher.
  const all = value.value.failovers.filter((one) => one.cause !== "start" || one.epoch > 1);
  return (
    <>
      {error.value && <ErrorMessage what={error.value} onAgain={again} />}
      {all.length === 0 && (
        <Empty title="No failovers yet">
          <p>When another node takes over as dispatcher, the timeline appears here.</p>
        </Empty>
      )}
      {all.map((one) => (
        <One key={`${one.generation}.${one.epoch}`} one={one} />
      ))}
    </>
  );
}

const CAUSES: Record<string, string> = {
  start: "The cluster started.",
  killed: "The dispatcher's process ended.",
  silent: "The dispatcher stopped responding.",
  handover: "The dispatcher handed its role over on purpose.",
  resumed: "The dispatcher lost contact with a majority of the voters, and then regained it.",
  takeover: "One node of a pair took over alone.",
  recovered: "An operator recovered the cluster.",
};

function explanation({ cause, from, to }: Failover): string {
  const isSameNode = from === to && (cause === "silent" || cause === "killed");
  return isSameNode
    ? `${to} was elected again, after a restart or after the cluster regained its majority.`
    : (CAUSES[cause] ?? "");
}

function One({ one }: { one: Failover }) {
  const id = `failover-${one.generation}-${one.epoch}`;
  const lost = one.jobs.lost_attempts > 0 || one.jobs.duplicate > 0;
  return (
    <section class="panel" aria-labelledby={id}>
      <header>
        <h2 id={id}>
          Epoch {one.epoch}: {one.from === null || one.from === one.to ? one.to : `${one.from} → ${one.to}`}
        </h2>
        <p class="figure">
          <Badge word={one.cause} tone={one.cause === "start" || one.cause.includes("hand") ? "calm" : "warn"} />{" "}
          {moment(one.suspected_at)}, <Ago at={one.suspected_at} />
        </p>
      </header>
      <p>{explanation(one)}</p>
      <p class="unavailable">
        <b>{count(one.unavailable_ms)} ms</b> without a dispatcher
      </p>
      <Phases one={one} />
      <p class={lost ? "" : "muted"}>
        {one.jobs.running === null ? "" : `${plural(one.jobs.running, "running job")}: `}
        {count(one.jobs.kept)} kept running, {count(one.jobs.adopted)} adopted, {count(one.jobs.retried)} retried,{" "}
        {plural(one.jobs.lost_attempts, "attempt")} lost, {count(one.jobs.duplicate)} ran twice
      </p>
      {one.jobs.adopted > 0 && <p class="note">An adopted job kept running, and the new dispatcher took it over.</p>}
      {one.fates.length > 0 && (
        <details>
          <summary>{plural(one.fates.length, "job")} affected</summary>
          <ul class="fates">
            {one.fates.map((fate) => (
              <li key={fate.job + fate.fate}>
                <a class="mono" href={hrefOfJob(fate.job)} title={fate.job}>
                  {shortId(fate.job)}
                </a>{" "}
                <span>on {fate.node}</span> <Badge word={fate.fate} tone={FATE_TONE[fate.fate] ?? "calm"} />
              </li>
            ))}
          </ul>
          {one.fates_left_out > 0 && <p class="note">{plural(one.fates_left_out, "more job")} not shown.</p>}
        </details>
      )}
    </section>
  );
}

/** Each phase begins where the one before ended. */
function Phases({ one }: { one: Failover }) {
  const known = PHASES.flatMap(([key, label]) => {
    const at = one.phases_ms[key];
    return at === null ? [] : [{ key, label, at }];
  });
  // The first job may come long after; that says nothing about the failover.
  const end = Math.max(
    1,
    one.unavailable_ms,
    ...known
      .filter((phase) => phase.key !== "first_dispatch" || phase.at <= one.unavailable_ms * 4)
      .map((phase) => phase.at),
  );
  return (
    <div class="phases">
      <svg viewBox="0 0 1000 16" preserveAspectRatio="none" aria-hidden="true">
        <rect class="meter-all" width="1000" height="16" />
        {known.slice(1).map((phase, place) => {
          const from = (known[place]?.at ?? 0) / end;
          return (
            <rect
              key={phase.key}
              class={`phase-${phase.key}`}
              x={from * 1000}
              width={Math.max(2, (Math.min(phase.at, end) / end - from) * 1000)}
              height="16"
            />
          );
        })}
      </svg>
      <ol>
        {known.map((phase) => (
          <li key={phase.key}>
            <i class={`swatch phase-${phase.key}`} aria-hidden="true" />
            {phase.label} <b>{phase.key === "suspected" ? "0" : `+${count(phase.at)}`} ms</b>
          </li>
        ))}
      </ol>
    </div>
  );
}
