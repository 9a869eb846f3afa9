// The cursors of incremental copies, of one workflow or of all, and the dialogs that move them.

import { requestJson } from "../../api/client";
import type { Cursor, CursorPage } from "../../api/types";
import { count } from "../../format";
import { useResource } from "../../live/resource";
import { confirmed } from "../../parts/dialogs";
import { FilterInput } from "../../parts/filter_input";
import { Ago, DataTable, Empty, ErrorMessage, Loading, Prose } from "../../parts/widgets";
import { may } from "../../rights";
import { hrefOfJob, hrefOfWorkflowRun, where } from "../../router";
import { hrefOfTab } from "./history";

const POLL_MS = 5_000;
const SHOWN = 200;

/** A cursor for files from version 0.7.0 knows its files, but not their times. */
function positionOf({ value, problem, moved_at, set_by }: Cursor): string {
  if (value !== null) return value;
  if (problem !== null) return "no position";
  return moved_at !== null && set_by === null ? "its last copy" : "the start";
}

async function move(cursor: Cursor, action: "set" | "reset", body: object, onChange: () => void): Promise<string> {
  const query = new URLSearchParams({ queue: cursor.queue });
  const moved = await requestJson<Cursor>(`v1/cursors/${encodeURIComponent(cursor.name)}:${action}?${query}`, {
    method: "POST",
    body,
  });
  onChange();
  return `Moved ${cursor.name} from ${positionOf(cursor)} to ${positionOf(moved)}.`;
}

function askToSet(cursor: Cursor, onChange: () => void): void {
  let value = cursor.value ?? "";
  const isOfFiles = cursor.column === null;
  const effect = isOfFiles ? "every file from the new time onwards" : "every row above the new value";
  confirmed({
    title: `Set ${cursor.name}?`,
    body: (
      <div class="stack">
        <p class="target">
          The cursor is at <b>{positionOf(cursor)}</b>. The next copy will read {effect}, including any that were
          already copied to {cursor.target}.
        </p>
        <label>
          {isOfFiles ? "New time (UTC, unless it has an offset)" : `New value of ${cursor.column}`}
          <input
            defaultValue={value}
            maxLength={200}
            required
            onInput={(event) => (value = event.currentTarget.value)}
          />
        </label>
      </div>
    ),
    verb: "Set cursor",
    danger: true,
    act: () => move(cursor, "set", { value }, onChange),
  });
}

function askToReset(cursor: Cursor, onChange: () => void): void {
  const data = cursor.column === null ? "files" : "rows";
  confirmed({
    title: `Reset ${cursor.name}?`,
    body: (
      <p class="target">
        The cursor is at <b>{positionOf(cursor)}</b>. The next copy will read all {data}, including those that were
        already copied to {cursor.target}.
      </p>
    ),
    verb: "Reset cursor",
    danger: true,
    act: () => move(cursor, "reset", {}, onChange),
  });
}

function commitPoint({ commit, commit_after }: Cursor): string {
  if (commit_after) return `step ${commit_after}`;
  return commit === "run" ? "the whole run" : "the copy";
}

function Row({ cursor, onChange }: { cursor: Cursor; onChange: () => void }) {
  const { name, workflow, schedule, pending, problem, job } = cursor;
  return (
    <tr>
      <th scope="row">
        {name}
        <small class="target">
          {cursor.source} → {cursor.target}
        </small>
      </th>
      <td>
        {positionOf(cursor)}
        <small>
          tracks {cursor.column ?? "files"}, and advances when {commitPoint(cursor)} succeeds
        </small>
        {pending && (
          <small>
            <a href={hrefOfWorkflowRun(pending.run)}>
              A run read {pending.value === null ? "nothing new" : `up to ${pending.value}`} but hasn't advanced the
              cursor
            </a>
          </small>
        )}
        {problem && (
          <p class="warning">
            <Prose text={problem} />
          </p>
        )}
      </td>
      <td class="when">
        <Ago at={cursor.moved_at} tick={POLL_MS} />
        {job && (
          <small>
            <a href={hrefOfJob(job)}>View job</a>
          </small>
        )}
        {cursor.set_by !== null && <small>{cursor.set_by ? `set by ${cursor.set_by}` : "set manually"}</small>}
      </td>
      <td>
        {workflow && (
          <>
            <a href={hrefOfTab(workflow, "cursors")}>{workflow}</a>
            <small>step {cursor.step}</small>
          </>
        )}
        {schedule && (
          <>
            {schedule}
            <small>schedule</small>
          </>
        )}
        {cursor.queue !== "default" && <small>queue {cursor.queue}</small>}
      </td>
      <td>
        {may("submit", cursor.queue) && (
          <div class="buttons">
            <button type="button" aria-label={`Set ${name}`} onClick={() => askToSet(cursor, onChange)}>
              Set…
            </button>
            <button type="button" aria-label={`Reset ${name}`} onClick={() => askToReset(cursor, onChange)}>
              Reset…
            </button>
          </div>
        )}
      </td>
    </tr>
  );
}

function matches({ name, queue, workflow, schedule, source, target }: Cursor, search: string): boolean {
  return [name, queue, workflow, schedule, source, target]
    .join(" ")
    .toLowerCase()
    .includes(search.trim().toLowerCase());
}

export function CursorsView({ workflow }: { workflow?: string }) {
  const query = workflow === undefined ? "" : `?workflow=${encodeURIComponent(workflow)}`;
  const { value, error, again } = useResource<CursorPage>(`v1/cursors${query}`, ["reset"], POLL_MS);
  const search = where.value.query.get("search") ?? "";
  if (value.value === null)
    return error.value === null ? <Loading what="cursors" /> : <ErrorMessage what={error.value} onAgain={again} />;
  if (value.value.cursors.length === 0) {
    return (
      <Empty title="No cursors">
        <p>
          A cursor records the progress of an incremental copy. To create one, add <code>since</code> to a copy step.
        </p>
      </Empty>
    );
  }

  const rows = value.value.cursors.filter((cursor) => matches(cursor, search));
  // A cursor with a problem stops its copy, so it must not be among those that are cut off.
  rows.sort((a, b) => Number(b.problem !== null) - Number(a.problem !== null));
  return (
    <div class="stack">
      {error.value && <ErrorMessage what={error.value} onAgain={again} />}
      <label>
        Search cursors
        <FilterInput field="search" type="search" />
      </label>
      <DataTable label="Cursors">
        <table>
          <thead>
            <tr>
              <th scope="col">Cursor</th>
              <th scope="col">At</th>
              <th scope="col">Updated</th>
              <th scope="col">Used by</th>
              <th scope="col">
                <span class="offscreen">Actions</span>
              </th>
            </tr>
          </thead>
          <tbody>
            {rows.slice(0, SHOWN).map((cursor) => (
              <Row key={`${cursor.queue}/${cursor.name}`} cursor={cursor} onChange={again} />
            ))}
          </tbody>
        </table>
      </DataTable>
      {rows.length === 0 && <p class="muted">No matching cursors.</p>}
      {rows.length > SHOWN && (
        <p class="muted">
          Showing {SHOWN} of {count(rows.length)} cursors. Search to find the others.
        </p>
      )}
    </div>
  );
}
