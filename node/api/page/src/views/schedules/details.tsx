// What the row of a schedule shows when it is opened: its settings, its next times and its history.

import type { Firing, Schedule } from "../../api/types";
import { count, moment, span } from "../../format";
import { useResource } from "../../live/resource";
import { described } from "../../live/rows";
import { Ago, Badge, Prose } from "../../parts/widgets";
import { pathOf } from "./form";
import { hrefOfRun, toneOfRun } from "./runs";
import { may } from "../../rights";

const POLL_MS = 5_000;

export function Details({ row, onDelete }: { row: Schedule; onDelete: () => void }) {
  const history = useResource<{ firings: Firing[] }>(pathOf(row.name, "/firings?consistency=local"), [], POLL_MS).value
    .value?.firings;
  const { fired, triggered, skipped, missed, refused } = row.counts;
  return (
    <div class="schedule-parts">
      <div class="stack">
        {row.warnings?.map((one) => (
          <p class="warning" key={one.detail}>
            <Prose text={one.detail} />
          </p>
        ))}
        <p>
          <code>{row.every === null ? row.cron : `every ${row.every}`}</code> <span class="muted">{row.time_zone}</span>
        </p>
        <p>
          Submits <b>{described({ kind: row.job.kind, payload: row.job.payload })}</b> to queue {row.job.queue}. Missed
          runs: {row.missed}. Overlap: {row.overlap}.
        </p>
        <p>
          {row.channels.length === 0 ? "No alert channel is configured." : `Alerts go to ${row.channels.join(", ")}.`}
          {row.alert?.late && ` A run counts as late after ${row.alert.late}.`}
        </p>
        <p class="muted">
          {count(fired)} on schedule, {count(triggered)} manual, {count(skipped)} skipped, {count(missed)} missed,{" "}
          {count(refused)} rejected
        </p>
        <p>
          {may("submit", row.job.queue) && (
            <button type="button" aria-label={`Delete ${row.name}`} onClick={onDelete}>
              Delete…
            </button>
          )}
        </p>
      </div>
      <div>
        <b>Upcoming runs, in your time zone</b>
        {row.next.length === 0 && <p class="muted">{row.paused ? "None while the schedule is paused." : "None."}</p>}
        <ol>
          {row.next.map((at) => (
            <li key={at}>
              <time dateTime={at}>{moment(at)}</time>{" "}
              <span class="muted">
                <Ago at={at} />
              </span>
            </li>
          ))}
        </ol>
      </div>
      <div>
        <b>History</b>
        {history?.length === 0 && <p class="muted">No runs yet.</p>}
        <ol class="schedule-history" tabIndex={0} aria-label={`History of ${row.name}`}>
          {history?.map((one) => (
            <Fired key={one.slot + one.at} one={one} />
          ))}
        </ol>
      </div>
    </div>
  );
}

function Fired({ one }: { one: Firing }) {
  const job = one.job ?? one.running;
  return (
    <li>
      <Badge word={one.state} tone={toneOfRun(one.state)} />{" "}
      {job === null ? moment(one.time) : <a href={hrefOfRun(job)}>{moment(one.time)}</a>}
      <span class="muted">
        {one.duration_ms !== null && ` ${span(one.duration_ms)}`}
        {one.missed !== null && ` ${count(one.missed)} times`}
        {one.reason && (
          <>
            {" "}
            <Prose text={one.reason} />
          </>
        )}
        {one.triggered && ` started manually${one.triggered_by ? ` by ${one.triggered_by}` : ""}`}
      </span>
    </li>
  );
}
