// All jobs: tabs by state, a search and filters that stand in the address, a list of any length, and actions on the
// selected jobs or on all matching ones.

import { useEffect, useMemo } from "preact/hooks";
import { useSignal } from "@preact/signals";
import { errorText } from "../api/client";
import { RETRIABLE, STATES, type JobState } from "../api/types";
import { count, plural, shortId, span } from "../format";
import { counts, refresh } from "../live/data";
import { listen } from "../live/connection";
import { AHEAD, JobRows, type Row } from "../live/rows";
import { Ago, Badge, Empty, Loading, MARKED, Progress, Took, ErrorMessage } from "../parts/widgets";
import { confirmed } from "../parts/dialogs";
import { Warnings } from "../parts/warnings";
import { VirtualRows } from "../parts/virtual";
import { may } from "../rights";
import { hrefOf, hrefOfJob } from "../router";
import { ArrayCells } from "./jobs/array_cells";
import { bulk, JobNames } from "./jobs/bulk";
import { asked, Filter, filteredBeyondState, query, Ways } from "./jobs/filter";
import { type Action, ACTIONS, clearSelection, select, selected, selectOnly } from "./jobs/selection";

const NARROW = matchMedia("(max-width: 760px)");
const ROW_PX = 44;
const NARROW_ROW_PX = 76;
/** No event tells the progress of running jobs. */
const PROGRESS_MS = 5_000;

export function Jobs() {
  const text = query.value.toString();
  const list = useMemo(() => new JobRows(asked(query.peek()).toString()), [text]);
  useEffect(() => {
    void list.begin();
    clearSelection();
    const unsubscribe = listen((happened) => list.happened(happened));
    const poll = setInterval(() => list.poll(), PROGRESS_MS);
    return () => {
      unsubscribe();
      clearInterval(poll);
      list.end();
    };
  }, [list]);
  return (
    <>
      <Ways />
      <Tabs />
      <Filter view="jobs" />
      <Bulk list={list} />
      <List list={list} />
    </>
  );
}

function Tabs() {
  const state = query.value.get("state") ?? "";
  const groups = counts.value?.groups;
  // The counts are for all jobs, so with another filter they would not match the list.
  const shown = filteredBeyondState(query.value) ? undefined : groups;
  const tab = (value: string, label: string, number: number | undefined) => {
    const next = new URLSearchParams(query.value);
    if (value === "") next.delete("state");
    else next.set("state", value);
    return (
      <li key={value}>
        <a
          href={hrefOf("jobs") + (next.size > 0 ? `?${next}` : "")}
          aria-current={state === value ? "page" : undefined}
        >
          {label}
          {number !== undefined && <span class="count">{count(number)}</span>}
        </a>
      </li>
    );
  };
  return (
    <nav class="tabs" aria-label="Jobs by state">
      <ul>
        {tab("", "All", shown === undefined ? undefined : counts.value?.total)}
        {STATES.map((one) => tab(one, one, shown?.[one]))}
      </ul>
    </nav>
  );
}

/** A job that has left the list is no longer selected, because the user can't see it. */
function selectedRows(list: JobRows): Row[] {
  void list.turn.value;
  const ids = selected.value;
  return ids.size === 0 ? [] : list.rows.filter((row) => ids.has(row.id));
}

function Bulk({ list }: { list: JobRows }) {
  const state = query.value.get("state") ?? "";
  const mayRetry = state === "" || RETRIABLE.has(state as JobState);
  const mayCancel = state === "" || !(RETRIABLE.has(state as JobState) || state === "succeeded");
  const chosen = selectedRows(list).length;
  if (!may("submit")) return null;
  if (chosen > 0) {
    return (
      <div class="bulk" id="selection">
        <span role="status">{plural(chosen, "job")} selected:</span>
        {ACTIONS.map((action) => (
          <button type="button" key={action.verb} onClick={() => void actOnSelected(action, list)}>
            {action.verb}…
          </button>
        ))}
        <button type="button" class="quiet" onClick={clearSelection}>
          Clear selection
        </button>
      </div>
    );
  }
  return (
    <div class="bulk">
      <span class="muted">All matching jobs:</span>
      <button type="button" disabled={!mayRetry} onClick={() => void bulk("retry", asked(query.peek()))}>
        Retry all…
      </button>
      <button type="button" disabled={!mayCancel} onClick={() => void bulk("cancel", asked(query.peek()))}>
        Cancel all…
      </button>
    </div>
  );
}

async function actOnSelected(action: Action, list: JobRows): Promise<void> {
  const rows = selectedRows(list);
  const ids = rows.map((row) => row.id);
  const jobs = plural(ids.length, "job");
  const failed = rows.filter((row) => row.state === "failed");
  const warnings = (await action.warn?.(failed.map((row) => row.id))) ?? [];
  confirmed({
    title: `${action.verb} ${jobs}?`,
    body: (
      <>
        <p>{action.effect}</p>
        <JobNames jobs={rows} total={rows.length} />
        <Warnings texts={warnings} />
      </>
    ),
    verb: `${action.verb} ${jobs}`,
    danger: action.danger,
    act: async () => {
      const { refused, why } = await action.apply(ids);
      selectOnly(refused);
      await Promise.all([list.begin(), refresh()]);
      const changed = `${plural(ids.length - refused.length, "job")} ${action.past}.`;
      return refused.length === 0
        ? changed
        : `${changed} ${plural(refused.length, "job")} unchanged and still selected: ${errorText(why)}`;
    },
  });
}

function List({ list }: { list: JobRows }) {
  const narrow = useSignal(NARROW.matches);
  useEffect(() => {
    const change = () => (narrow.value = NARROW.matches);
    NARROW.addEventListener("change", change);
    return () => NARROW.removeEventListener("change", change);
  }, []);
  void list.turn.value;
  const state = list.state.value;
  if (state === "failed" && list.rows.length === 0)
    return <ErrorMessage what={list.error.value} onAgain={() => void list.begin()} />;
  if (list.rows.length === 0 && !list.complete.value) return <Loading what="jobs" />;
  if (list.rows.length === 0) {
    return (
      <Empty title={query.value.size > 0 ? "No matching jobs" : "No jobs yet"}>
        <p>
          {query.value.size > 0 ? (
            <a href={hrefOf("jobs")}>Show all jobs</a>
          ) : (
            may("submit") && <a href={hrefOf("submit")}>Submit a job</a>
          )}
        </p>
      </Empty>
    );
  }
  const shown = (first: number, last: number) => {
    list.atTop = first <= 1;
    if (list.atTop && list.news.peek()) void list.begin();
    if (last > list.rows.length - AHEAD) void list.more();
  };
  return (
    <>
      <p class="offscreen" role="status">
        {list.news.value ? "There are newer jobs." : ""}
      </p>
      {list.news.value && (
        <button type="button" class="news primary" onClick={() => scrollTo({ top: 0 })}>
          Show newer jobs
        </button>
      )}
      <div
        class="joblist"
        role="table"
        aria-label="Jobs, newest first"
        aria-rowcount={list.complete.value ? list.rows.length + 1 : -1}
      >
        <div role="rowgroup" class="joblist-head">
          <div role="row" aria-rowindex={1}>
            <span role="columnheader" class="job-select">
              <SelectAll rows={list.rows} />
            </span>
            {["Job", "State", "Queue", "Node", "Created", "Duration"].map((name) => (
              <span role="columnheader" key={name}>
                {name}
              </span>
            ))}
          </div>
        </div>
        <VirtualRows
          count={list.rows.length}
          height={narrow.value ? NARROW_ROW_PX : ROW_PX}
          onShown={shown}
          keyOf={(place) => list.rows[place]?.id}
          row={(place) => <Cells row={list.rows[place]} />}
        />
      </div>
      <Foot list={list} />
    </>
  );
}

/** Selects all jobs that the list has loaded. */
function SelectAll({ rows }: { rows: readonly Row[] }) {
  // While the list is scrolled, it keeps the rows that no longer belong in this tab.
  const state = query.value.get("state");
  const isSelectable = (row: Row) => !row.isArray && (!state || state.includes(row.state)) && may("submit", row.queue);
  const ids = rows.filter(isSelectable).map((row) => row.id);
  const all = ids.length > 0 && ids.every((id) => selected.value.has(id));
  return (
    <input
      type="checkbox"
      checked={all}
      disabled={!may("submit")}
      aria-label="Select all loaded jobs"
      onChange={() => selectOnly(all ? [] : ids)}
    />
  );
}

function Cells({ row }: { row: Row | undefined }) {
  if (row === undefined) return null;
  if (row.isArray) return <ArrayCells key={row.id} row={row} state={query.value.get("state") ?? ""} />;
  return (
    <>
      <span role="cell" class="job-select">
        <input
          type="checkbox"
          checked={selected.value.has(row.id)}
          disabled={!may("submit", row.queue)}
          aria-label={`Select ${row.name}`}
          onChange={(event) => select(row.id, event.currentTarget.checked)}
        />
      </span>
      <span role="cell" class="job-name">
        <a data-main href={hrefOfJob(row.id)}>
          {row.name}
        </a>
        <small title={row.id}>
          {row.index !== null && <b>#{row.index} </b>}
          {shortId(row.id)}
          {row.isTrial && <Badge word="trial" tone="calm" />}
          {row.test !== null && <Badge word={row.test} tone="calm" />}
          {row.call && <span title={row.call}> ({row.call})</span>}
        </small>
      </span>
      <span role="cell" class="job-standing">
        <Badge word={row.isMarkedDone ? MARKED : row.state} />
        {row.attempt > 1 && <small>attempt {row.attempt}</small>}
        {row.state === "running" && row.progress !== null && <Progress text={row.progress} />}
      </span>
      <span role="cell" class="clip job-queue">
        {row.queue}
      </span>
      <span role="cell" class="clip job-node">
        {row.node ?? "–"}
      </span>
      <span role="cell" class="job-created">
        <Ago at={row.created} tick={5_000} />
      </span>
      <span role="cell" class="job-took">
        {row.finished !== null && row.started !== null ? (
          span(Date.parse(row.finished) - Date.parse(row.started))
        ) : (
          <Took from={row.state === "running" ? row.started : null} to={null} />
        )}
      </span>
    </>
  );
}

function Foot({ list }: { list: JobRows }) {
  const shown = `${count(list.rows.length)} shown`;
  if (list.state.value === "failed") return <ErrorMessage what={list.error.value} onAgain={() => void list.more()} />;
  return (
    <p class="foot muted" role="status">
      {list.complete.value
        ? `${shown}, end of list`
        : list.state.value === "more"
          ? `${shown}, loading more…`
          : `${shown}, scroll for more`}
    </p>
  );
}
