// The schedules: when they run, their last outcome, and the actions on them.

import { useSignal } from "@preact/signals";
import { requestJson } from "../api/client";
import type { Firing, Job, Schedule } from "../api/types";
import { count, plural, moment } from "../format";
import { useResource } from "../live/resource";
import { described } from "../live/rows";
import { Ago, Badge, Empty, Loading, type Tone, ErrorMessage } from "../parts/widgets";
import { confirmed, done, showNotice } from "../parts/dialogs";
import { hrefOfJob } from "../router";
import { pathOf, ScheduleForm } from "./schedules/form";

const OUTCOME_TONE: Record<string, Tone> = { fired: "ok", skipped: "warn", missed: "warn", refused: "bad" };

export function Schedules() {
  /** The schedule in the form; a new one has no name yet. */
  const edited = useSignal<{ name: string | null } | null>(null);
  const { value, error, again } = useResource<{ schedules: Schedule[] }>("v1/schedules?consistency=local", ["schedule.", "reset"], 10_000);
  if (value.value === null) return error.value === null ? <Loading what="schedules" /> : <ErrorMessage what={error.value} onAgain={again} />;
  const rows = value.value.schedules;
  if (edited.value !== null) {
    const close = (changed: boolean) => {
      edited.value = null;
      if (changed) again();
    };
    return <ScheduleForm name={edited.value.name} onClose={close} />;
  }
  return (
    <>
      <div class="bar"><p class="figure">{rows.length > 0 && plural(rows.length, "schedule")}</p><button type="button" class="primary" onClick={() => (edited.value = { name: null })}>New schedule</button></div>
      {error.value && <ErrorMessage what={error.value} onAgain={again} />}
      {rows.length === 0 && <Empty title="No schedules yet"><p>A schedule submits a job at the times of a cron expression.</p></Empty>}
      {rows.map((row) => <One key={row.name} row={row} onChange={again} onEdit={() => (edited.value = { name: row.name })} />)}
    </>
  );
}

function One({ row, onChange, onEdit }: { row: Schedule; onChange: () => void; onEdit: () => void }) {
  const act = (verb: string, said: string) => done(async () => {
    await requestJson(pathOf(row.name, `:${verb}`), { method: "POST" });
    onChange();
    return said;
  });
  return (
    <section class="panel" aria-labelledby={`schedule-${row.name}`}>
      <header>
        <h2 id={`schedule-${row.name}`}>{row.name} {row.paused && <Badge word="paused" tone="warn" />}</h2>
        <div class="buttons">
          <button type="button" class="primary" aria-label={`Run now: ${row.name}`} onClick={() => runNow(row, onChange)}>Run now</button>
          <button type="button" aria-label={`${row.paused ? "Resume" : "Pause"} ${row.name}`} onClick={() => void (row.paused ? act("resume", `${row.name} is resumed.`) : act("pause", `${row.name} is paused.`))}>{row.paused ? "Resume" : "Pause"}</button>
          <button type="button" aria-label={`Edit ${row.name}`} onClick={onEdit}>Edit</button>
          <button type="button" aria-label={`Delete ${row.name}`} onClick={() => remove(row, onChange)}>Delete …</button>
        </div>
      </header>
      <p class="cron-words">{row.description && `${row.description} `}<code>{row.cron}</code>{!row.description && <span class="muted"> {row.time_zone}</span>}</p>
      {row.warnings?.map((one) => <p class="warning" key={one.detail}>{one.detail}</p>)}
      <p class="muted">Submits <b>{row.job.name ?? described({ kind: row.job.kind, payload: row.job.payload })}</b> to queue {row.job.queue}; missed times: {row.missed}; overlap: {row.overlap}.</p>
      <div class="schedule-parts">
        <div>
          <h3>Next times, in this browser's time zone</h3>
          {row.next.length === 0 ? <p class="muted">{row.paused ? "None while the schedule is paused." : "None."}</p> : (
            <ol>{row.next.map((at) => <li key={at}><time dateTime={at}>{moment(at)}</time> <span class="muted"><Ago at={at} /></span></li>)}</ol>
          )}
        </div>
        <div>
          <h3>Last</h3>
          {row.last === null ? <p class="muted">No run yet.</p> : <Fired one={row.last} />}
          <p class="muted">{count(row.counts.fired)} fired, {count(row.counts.triggered)} by hand, {count(row.counts.skipped)} skipped, {count(row.counts.missed)} missed, {count(row.counts.refused)} refused</p>
        </div>
        <History name={row.name} />
      </div>
    </section>
  );
}

function Fired({ one }: { one: Firing }) {
  return (
    <p>
      <Badge word={one.outcome} tone={OUTCOME_TONE[one.outcome] ?? "calm"} /> <Ago at={one.at} />{" "}
      {one.job && <a href={hrefOfJob(one.job)}>its job</a>}
      {one.running && <a href={hrefOfJob(one.running)}>the job that was still running</a>}
      {one.missed !== null && <span>{count(one.missed)} times</span>}
      {one.triggered && <span class="muted"> by hand{one.triggered_by ? `, ${one.triggered_by}` : ""}</span>}
    </p>
  );
}

function History({ name }: { name: string }) {
  const shown = useSignal<Firing[] | null>(null);
  const open = (event: Event) => {
    if ((event.currentTarget as HTMLDetailsElement).open) {
      void done(async () => {
        shown.value = (await requestJson<{ firings: Firing[] }>(pathOf(name, "/firings"))).firings;
        return null;
      });
    }
  };
  return (
    <details onToggle={open}>
      <summary>History</summary>
      {shown.value?.length === 0 && <p class="muted">No run yet.</p>}
      {shown.value?.slice(0, 50).map((one) => <Fired key={one.slot + one.at} one={one} />)}
    </details>
  );
}

function runNow(row: Schedule, onChange: () => void): void {
  confirmed({
    title: `Run ${row.name} now?`,
    body: <p>Submits its job once, in addition to the scheduled times.</p>,
    verb: "Run now",
    act: async () => {
      const job = await requestJson<Job>(pathOf(row.name, ":trigger"), { method: "POST" });
      onChange();
      setTimeout(() => showNotice(`${row.name} was triggered.`, false, hrefOfJob(job.id)), 0);
      return `${row.name} was triggered.`;
    },
  });
}

function remove(row: Schedule, onChange: () => void): void {
  confirmed({
    title: `Delete ${row.name}?`,
    body: <p>The schedule stops. Its jobs are kept.</p>,
    verb: "Delete it",
    danger: true,
    act: async () => {
      await requestJson(pathOf(row.name), { method: "DELETE" });
      onChange();
      return `${row.name} is deleted.`;
    },
  });
}
