// The queues: how many jobs wait and since when, what blocks them, and their settings.

import { useSignal } from "@preact/signals";
import { requestJson, errorText } from "../api/client";
import type { Queue, QueuePage } from "../api/types";
import { count, plural, span } from "../format";
import { cluster, queuesPath, readQueues } from "../live/data";
import { useResource } from "../live/resource";
import { Ago, Badge, Empty, Loading, ErrorMessage, DataTable, Prose } from "../parts/widgets";
import { Dialog, done, showNotice, onSingleClick } from "../parts/dialogs";
import { may } from "../rights";
import { hrefOf } from "../router";
import { bulk } from "./jobs/bulk";

function pathOf(queue: Queue, verb = ""): string {
  return `v1/queues/${encodeURIComponent(queue.name)}${verb}`;
}

const POLL_MS = 2_000;
/** Fewer queues need no search. */
const FEW = 20;

export function Queues() {
  const edited = useSignal<Queue | null>(null);
  const name = useSignal("");
  const read = () => readQueues(name.peek());
  const { value, error, again } = useResource<QueuePage>(queuesPath(name.value), ["job.", "reset"], POLL_MS, {
    read,
    debounceMs: 1_000,
  });
  if (value.value === null)
    return error.value === null ? <Loading what="queues" /> : <ErrorMessage what={error.value} onAgain={again} />;
  const { queues, total = queues.length } = value.value;
  if (queues.length === 0 && name.value === "")
    return (
      <Empty title="No queues yet">
        <p>Queues are created on first use. {may("submit") && <a href={hrefOf("submit")}>Submit a job</a>}</p>
      </Empty>
    );
  const isPart = total > queues.length;
  // Sorted by importance, the rows would move while the user reads them.
  const rows = isPart ? queues : queues.toSorted((a, b) => (a.name < b.name ? -1 : 1));
  return (
    <>
      {error.value && <ErrorMessage what={error.value} onAgain={again} />}
      {(total > FEW || name.value !== "") && (
        <div class="bar">
          <label>
            Name contains
            <input
              id="queue-name"
              type="search"
              value={name.value}
              onInput={(event) => (name.value = event.currentTarget.value.trim())}
            />
          </label>
          <p class="figure" role="status">
            {isPart
              ? `Showing ${count(queues.length)} of ${plural(total, "queue")}, starting with those that are stuck or busiest`
              : plural(total, "queue")}
          </p>
        </div>
      )}
      <DataTable label="Queues">
        <table>
          <thead>
            <tr>
              <th scope="col">Queue</th>
              <th scope="col" class="num">
                Queued
              </th>
              <th scope="col" class="num">
                Running
              </th>
              <th scope="col" class="num">
                Scheduled
              </th>
              <th scope="col" class="num">
                Retrying
              </th>
              <th scope="col" class="num">
                Oldest
              </th>
              <th scope="col">Limits</th>
              <th scope="col" class="num">
                Weight
              </th>
              <th scope="col">Blocked by</th>
              <th scope="col">
                <span class="offscreen">Actions</span>
              </th>
            </tr>
          </thead>
          <tbody>
            {rows.map((row) => (
              <Row key={row.name} row={row} onEdit={() => (edited.value = row)} onChange={again} />
            ))}
          </tbody>
        </table>
      </DataTable>
      {edited.value && <Edit queue={edited.value} onChange={again} onClose={() => (edited.value = null)} />}
    </>
  );
}

function Row({ row, onEdit, onChange }: { row: Queue; onEdit: () => void; onChange: () => void }) {
  const limits = [
    row.concurrency !== null && `${count(row.concurrency)} at once`,
    row.rate !== null && `${count(row.rate.count)} in ${row.rate.per} (${count(row.rate.started)} now)`,
    row.per_share?.concurrency && `${count(row.per_share.concurrency)} at once per share`,
    row.per_share?.rate && `${count(row.per_share.rate.count)} in ${row.per_share.rate.per} per share`,
    row.user !== undefined && `runs as ${row.user}`,
    row.ceiling?.concurrency && `ceiling: ${count(row.ceiling.concurrency)} at once`,
    row.ceiling?.rate && `ceiling: ${count(row.ceiling.rate.count)} per ${row.ceiling.rate.per}`,
    row.trusted === true && "isolation not required",
    row.service_slots !== undefined && `${plural(row.service_slots, "slot")} for services`,
    row.retention.age !== null && `kept ${row.retention.age}`,
    row.retention.count !== null && `${count(row.retention.count)} kept`,
  ].filter(Boolean);
  const inState = (state: string, number: number) =>
    number === 0 ? "0" : <a href={hrefOf("jobs", { state, queue: row.name })}>{count(number)}</a>;
  return (
    <tr>
      <th scope="row">
        <a href={hrefOf("jobs", { queue: row.name })}>{row.name}</a>
        <Shares of={row} />
      </th>
      <td class="num">{inState("queued", row.queued)}</td>
      <td class="num">{inState("running", row.running)}</td>
      <td class="num">{inState("scheduled", row.scheduled)}</td>
      <td class="num">{inState("retrying", row.retrying)}</td>
      <td class="num">{span(row.oldest_age_ms)}</td>
      <td>{limits.length === 0 ? <span class="muted">none</span> : limits.join(", ")}</td>
      <td class="num">{row.weight}</td>
      <td class="blocked">
        {cluster.value?.paused ? (
          <Badge word="cluster paused" tone="warn" />
        ) : (
          row.held_by === null && !row.unschedulable && <span class="muted">nothing</span>
        )}
        {row.held_by !== null && <Badge word={row.held_by} tone="warn" />}
        {row.opens_at && (
          <small>
            until <Ago at={row.opens_at} />
          </small>
        )}
        {row.unschedulable && (
          <>
            <Badge word="can't run" tone="bad" />
            <small>
              {plural(row.unschedulable.jobs, "job")}: <Prose text={row.unschedulable.reason} />
            </small>
          </>
        )}
      </td>
      <td class="acts">
        {may("admin", row.name) && (
          <button
            type="button"
            onClick={onSingleClick(() => pause(row, onChange))}
            aria-label={`${row.paused ? "Resume" : "Pause"} ${row.name}`}
          >
            {row.paused ? "Resume" : "Pause"}
          </button>
        )}
        {may("admin", row.name) && (
          <button type="button" onClick={onEdit} aria-label={`Edit limits for ${row.name}`}>
            Edit…
          </button>
        )}
        {may("admin", row.name) && (
          <button type="button" onClick={() => purge(row, onChange)} aria-label={`Purge ${row.name}`}>
            Purge…
          </button>
        )}
      </td>
    </tr>
  );
}

function Shares({ of: { shares = [] } }: { of: Queue }) {
  if (shares.length === 0) return null;
  return (
    <details>
      <summary>Largest shares</summary>
      {shares.map((share) => (
        <small key={share.name}>
          {share.name || "no share"}: {count(share.queued)} queued, {count(share.running)} running
          {share.paused_until && ", paused"}
        </small>
      ))}
    </details>
  );
}

async function pause(row: Queue, onChange: () => void): Promise<void> {
  await done(async () => {
    await requestJson(pathOf(row, row.paused ? ":resume" : ":pause"), { method: "POST" });
    onChange();
    return row.paused ? `Resumed ${row.name}.` : `Paused ${row.name}. Its jobs won't start until you resume it.`;
  });
}

function purge(row: Queue, onChange: () => void): void {
  const waiting = ["queued", "scheduled", "retrying"].map((state) => ["state", state]);
  void bulk("cancel", new URLSearchParams([["queue", row.name], ...waiting]), {
    words: `waiting in queue ${row.name}`,
    onChange,
  });
}

const WHOLE = /^[1-9]\d*$/;

function Edit({ queue, onChange, onClose }: { queue: Queue; onChange: () => void; onClose: () => void }) {
  const form = useSignal({
    concurrency: queue.concurrency?.toString() ?? "",
    rateCount: queue.rate?.count.toString() ?? "",
    ratePer: queue.rate?.per ?? "",
    weight: String(queue.weight),
    age: queue.retention.age ?? "",
    keep: queue.retention.count?.toString() ?? "",
  });
  const error = useSignal<string | null>(null);
  const now = form.value;
  const wrong: Partial<Record<keyof typeof now, string>> = {};
  for (const name of ["concurrency", "rateCount"] as const)
    if (now[name] !== "" && !WHOLE.test(now[name])) wrong[name] = "must be a positive whole number, or empty";
  if (now.keep !== "" && !/^\d+$/.test(now.keep)) wrong.keep = "must be a whole number, or empty";
  if (!WHOLE.test(now.weight)) wrong.weight = "must be a positive whole number";
  if ((now.rateCount === "") !== (now.ratePer === ""))
    wrong.ratePer = "enter both the number of starts and the period, or neither";
  const field = (name: keyof typeof now, label: string, hint: string) => (
    <div>
      <label>
        {label}
        <input
          value={now[name]}
          placeholder={hint}
          aria-invalid={wrong[name] !== undefined}
          aria-describedby={`${name}-wrong`}
          onInput={(event) => (form.value = { ...now, [name]: event.currentTarget.value.trim() })}
        />
      </label>
      <p class="field-error" id={`${name}-wrong`}>
        {wrong[name]}
      </p>
    </div>
  );
  const number = (text: string) => (text === "" ? null : Number(text));
  const save = async (event: Event) => {
    event.preventDefault();
    if (Object.keys(wrong).length > 0) return;
    const rate = now.rateCount === "" ? null : { count: Number(now.rateCount), per: now.ratePer };
    const retention = { age: now.age || null, count: number(now.keep) };
    const wanted = { concurrency: number(now.concurrency), rate, weight: Number(now.weight), retention };
    const stored = { ...queue, rate: queue.rate && { count: queue.rate.count, per: queue.rate.per } };
    // What the cluster's admin sends becomes the ceiling, so a limit that the team has lowered is not sent back.
    const changed = Object.entries(wanted).filter(
      ([name, value]) => JSON.stringify(value) !== JSON.stringify(stored[name as keyof Queue]),
    );
    try {
      await requestJson(pathOf(queue), { method: "PATCH", body: Object.fromEntries(changed) });
      onChange();
      onClose();
      showNotice(`Saved ${queue.name}.`);
    } catch (thrown) {
      error.value = errorText(thrown);
    }
  };
  return (
    <Dialog title={`Queue ${queue.name}`} onClose={onClose}>
      <form onSubmit={save}>
        <div class="fields">
          {field("concurrency", "Maximum running jobs", "no limit")}
          {field("weight", "Weight", "1")}
          {field("rateCount", "Rate limit: starts", "no limit")}
          {field("ratePer", "Rate limit: period", "1s")}
          {field("age", "Keep finished jobs for", "cluster default")}
          {field("keep", "Maximum finished jobs kept", "cluster default")}
        </div>
        {error.value && (
          <p class="field-error" role="alert">
            {error.value}
          </p>
        )}
        <div class="buttons">
          <button type="button" onClick={onClose}>
            {" "}
            Cancel{" "}
          </button>
          <button class="primary">Save</button>
        </div>
      </form>
    </Dialog>
  );
}
