// All jobs: tabs by state, a search and filters that stand in the address, a list of any length, and actions on the
// selected jobs or on all matching ones.

import { computed } from "@preact/signals";
import type { ComponentProps } from "preact";
import { useEffect, useLayoutEffect, useMemo, useRef } from "preact/hooks";
import { useSignal } from "@preact/signals";
import { requestJson, now, errorText } from "../api/client";
import { RETRIABLE, STATES, type JobState, type BulkResult } from "../api/types";
import { count, durationMs, plural, shortId, span } from "../format";
import { counts, nodes, queueCount, queues, refresh } from "../live/data";
import { listen } from "../live/connection";
import { AHEAD, JobRows, type Row } from "../live/rows";
import { Ago, Badge, Empty, Loading, Progress, StateBadge, Took, ErrorMessage } from "../parts/widgets";
import { confirmed, done } from "../parts/dialogs";
import { VirtualRows } from "../parts/virtual";
import { hrefOf, hrefOfJob, swap, where } from "../router";
import { ArrayCells } from "./jobs/array_cells";
import { type Action, ACTIONS, clearSelection, select, selected, selectOnly } from "./jobs/selection";

const FIELDS = ["search", "state", "queue", "name", "node", "label", "group", "schedule", "since", "until"] as const;
type Field = (typeof FIELDS)[number];

const SINCE: readonly [string, string][] = [["", "any time"], ["15m", "15 minutes"], ["1h", "1 hour"], ["24h", "24 hours"], ["7d", "7 days"]];
const NARROW = matchMedia("(max-width: 760px)");
const ROW_PX = 44;
const NARROW_ROW_PX = 76;
/** No event tells the progress of running jobs. */
const PROGRESS_MS = 5_000;

const query = computed(() => (where.value.view === "jobs" ? where.value.query : new URLSearchParams()));

/** The filter as the API takes it: a length of time is counted back from now. */
function asked(of: URLSearchParams): URLSearchParams {
  const made = new URLSearchParams();
  for (const field of FIELDS) {
    for (const value of of.getAll(field)) {
      if (value === "") continue;
      const back = field === "since" || field === "until" ? durationMs(value) : null;
      made.append(field, back === null ? value : new Date(now() - back).toISOString());
    }
  }
  return made;
}

function set(field: Field, value: string): void {
  const next = new URLSearchParams(query.peek());
  if (value === "") next.delete(field);
  else next.set(field, value);
  swap(next);
}

function filteredBeyondState(of: URLSearchParams): boolean {
  return FIELDS.some((field) => field !== "state" && (of.get(field) ?? "") !== "");
}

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
      <Tabs />
      <Filter />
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
        <a href={hrefOf("jobs") + (next.size > 0 ? `?${next}` : "")} aria-current={state === value ? "page" : undefined}>
          {label}{number !== undefined && <span class="count">{count(number)}</span>}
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

/** Gets its text from the address only when that changes. With `value`, each new drawing would erase what the user is typing. */
function FilterInput({ field, ...attributes }: { field: Field } & ComponentProps<"input">) {
  const input = useRef<HTMLInputElement>(null);
  const text = query.value.get(field) ?? "";
  useLayoutEffect(() => {
    if (input.current !== null) input.current.value = text;
  }, [text]);
  return <input {...attributes} ref={input} onChange={(event) => set(field, event.currentTarget.value.trim())} />;
}

function Filter() {
  const value = (field: Field) => query.value.get(field) ?? "";
  const chosen = (field: Field) => (event: Event) => set(field, (event.currentTarget as HTMLSelectElement).value);
  const since = value("since");
  const choices = SINCE.some(([one]) => one === since) ? SINCE : [...SINCE, [since, since] as const];
  const clean = FIELDS.every((field) => field === "state" || value(field) === "");
  return (
    <form class="filter" role="search" aria-label="Filter jobs" onSubmit={(event) => event.preventDefault()}>
      <label class="search">Search<FilterInput field="search" id="filter-search" type="search" placeholder="id, name, command, URL or label" title="Finds jobs by the short id, by the first 4 or more digits of the id, and by any part of the name, the command, the URL or a label. Press / to search." /></label>
      {value("name") !== "" && <label>Name contains<FilterInput field="name" /></label>}
      <label>Queue
        {queueCount.value > (queues.value?.length ?? 0) ? (
          <FilterInput field="queue" list="filter-queues" placeholder="all" />
        ) : (
          <select value={value("queue")} onChange={chosen("queue")}>
            <option value="">all</option>
            {names(queues.value?.map((row) => row.name), value("queue")).map((one) => <option key={one} value={one}>{one}</option>)}
          </select>
        )}
      </label>
      <datalist id="filter-queues">{queues.value?.map((row) => <option key={row.name} value={row.name} />)}</datalist>
      <label>Node
        <select value={value("node")} onChange={chosen("node")}>
          <option value="">all</option>
          {names(nodes.value?.map((row) => row.name), value("node")).map((one) => <option key={one} value={one}>{one}</option>)}
        </select>
      </label>
      <label>Label<FilterInput field="label" placeholder="team:data" pattern="[^:]+:.*" title="KEY:VALUE" /></label>
      <label>Created within
        <select value={since} onChange={chosen("since")}>{choices.map(([one, said]) => <option key={one} value={one}>{said}</option>)}</select>
      </label>
      {value("schedule") !== "" && <label>Schedule<FilterInput field="schedule" /></label>}
      {value("group") !== "" && <label>Group<FilterInput field="group" /></label>}
      {!clean && <a class="button" href={hrefOf("jobs", { state: value("state") })}>Clear</a>}
    </form>
  );
}

function names(known: string[] | undefined, chosen: string): string[] {
  const all = [...(known ?? [])];
  if (chosen !== "" && !all.includes(chosen)) all.push(chosen);
  return all.sort();
}

function Bulk({ list }: { list: JobRows }) {
  const state = query.value.get("state") ?? "";
  const mayRetry = state === "" || RETRIABLE.has(state as JobState);
  const mayCancel = state === "" || !(RETRIABLE.has(state as JobState) || state === "succeeded");
  const chosen = selected.value.size;
  if (chosen > 0) {
    return (
      <div class="bulk" id="selection">
        <span role="status">{plural(chosen, "job")} selected:</span>
        {ACTIONS.map((action) => <button type="button" key={action.verb} onClick={() => actOnSelected(action, list)}>{action.verb} …</button>)}
        <button type="button" class="quiet" onClick={clearSelection}>Clear selection</button>
      </div>
    );
  }
  return (
    <div class="bulk">
      <span class="muted">All matching jobs:</span>
      <button type="button" disabled={!mayRetry} onClick={() => void bulk("retry")}>Retry all …</button>
      <button type="button" disabled={!mayCancel} onClick={() => void bulk("cancel")}>Cancel all …</button>
    </div>
  );
}

function actOnSelected(action: Action, list: JobRows): void {
  const ids = [...selected.peek()];
  const jobs = plural(ids.length, "job");
  confirmed({
    title: `${action.verb} ${jobs}?`,
    body: <p>{action.effect}</p>,
    verb: `${action.verb} ${jobs}`,
    danger: action.danger,
    act: async () => {
      const { refused, why } = await action.apply(ids);
      selectOnly(refused);
      await Promise.all([list.begin(), refresh()]);
      const changed = `${plural(ids.length - refused.length, "job")} ${action.past}.`;
      return refused.length === 0 ? changed : `${changed} ${plural(refused.length, "job")} unchanged and still selected: ${errorText(why)}`;
    },
  });
}

/** Counts the matching jobs, asks for confirmation with that number, and then runs the action. */
async function bulk(verb: "retry" | "cancel"): Promise<void> {
  const filter = asked(query.peek());
  if (filter.size === 0) filter.set("all", "true");
  const path = (dry: boolean) => `v1/jobs:${verb}?${new URLSearchParams([...filter, ["dry_run", String(dry)]])}`;
  await done(async () => {
    const { matched, left_out } = await requestJson<BulkResult>(path(true), { method: "POST" });
    const leftOut = (left_out ?? []).map((part) => ` Left out ${plural(part.count, part.role)}: ${part.reason}.`).join("");
    if (matched === 0) return `There is no matching job to ${verb}.${leftOut}`;
    const jobs = plural(matched, "job");
    const said = [...filter].filter(([name]) => name !== "all").map(([name, value]) => `${name} ${value}`).join(", ") || "no filter: all jobs";
    confirmed({
      title: `${verb === "retry" ? "Retry" : "Cancel"} ${jobs}?`,
      body: <p>{verb === "retry" ? `${jobs} will be queued again.` : `${jobs} will be cancelled. Running jobs are told to stop.`}{leftOut} <span class="muted">({said})</span></p>,
      verb: `${verb === "retry" ? "Retry" : "Cancel"} ${jobs}`,
      danger: verb === "cancel",
      act: async () => {
        const tally = await requestJson<BulkResult>(path(false), { method: "POST" });
        await refresh();
        const rest = tally.refused > 0 ? ` The state of ${plural(tally.refused, "job")} had changed meanwhile.` : "";
        return `${plural(tally.changed, "job")} ${verb === "retry" ? "queued again" : "cancelled or told to stop"}.${rest}`;
      },
    });
    return null;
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
  if (state === "failed" && list.rows.length === 0) return <ErrorMessage what={list.error.value} onAgain={() => void list.begin()} />;
  if (list.rows.length === 0 && !list.complete.value) return <Loading what="jobs" />;
  if (list.rows.length === 0) {
    return (
      <Empty title={query.value.size > 0 ? "No matching jobs" : "No jobs yet"}>
        <p>{query.value.size > 0 ? <a href={hrefOf("jobs")}>Show all jobs</a> : <a href={hrefOf("submit")}>Submit a job</a>}</p>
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
      <p class="offscreen" role="status">{list.news.value ? "There are newer jobs." : ""}</p>
      {list.news.value && <button type="button" class="news primary" onClick={() => scrollTo({ top: 0 })}>Newer jobs: to the top</button>}
      <div class="joblist" role="table" aria-label="Jobs, newest first" aria-rowcount={list.complete.value ? list.rows.length + 1 : -1}>
        <div role="rowgroup" class="joblist-head">
          <div role="row" aria-rowindex={1}>
            <span role="columnheader" class="job-select"><SelectAll rows={list.rows} /></span>
            {["Job", "State", "Queue", "Node", "Created", "Duration"].map((name) => <span role="columnheader" key={name}>{name}</span>)}
          </div>
        </div>
        <VirtualRows
          count={list.rows.length}
          height={narrow.value ? NARROW_ROW_PX : ROW_PX}
          onShown={shown}
          row={(place) => <Cells row={list.rows[place]} />}
        />
      </div>
      <Foot list={list} />
    </>
  );
}

/** Selects all jobs that the list has loaded. */
function SelectAll({ rows }: { rows: Row[] }) {
  const ids = rows.filter((row) => !row.isArray).map((row) => row.id);
  const all = ids.length > 0 && selected.value.size >= ids.length;
  return <input type="checkbox" checked={all} aria-label="Select all loaded jobs" onChange={() => selectOnly(all ? [] : ids)} />;
}

function Cells({ row }: { row: Row | undefined }) {
  if (row === undefined) return null;
  if (row.isArray) return <ArrayCells key={row.id} row={row} state={query.value.get("state") ?? ""} />;
  return (
    <>
      <span role="cell" class="job-select"><input type="checkbox" checked={selected.value.has(row.id)} aria-label={`Select ${row.name}`} onChange={(event) => select(row.id, event.currentTarget.checked)} /></span>
      <span role="cell" class="job-name">
        <a data-main href={hrefOfJob(row.id)}>{row.name}</a>
        <small title={row.id}>{row.index !== null && <b>#{row.index} </b>}{shortId(row.id)}{row.test !== null && <Badge word={row.test} tone="calm" />}</small>
      </span>
      <span role="cell" class="job-standing"><StateBadge state={row.state} />{row.attempt > 1 && <small>attempt {row.attempt}</small>}{row.state === "running" && row.progress !== null && <Progress text={row.progress} />}</span>
      <span role="cell" class="clip job-queue">{row.queue}</span>
      <span role="cell" class="clip job-node">{row.node ?? "–"}</span>
      <span role="cell" class="job-created"><Ago at={row.created} tick={5_000} /></span>
      <span role="cell" class="job-took">{row.finished !== null && row.started !== null ? span(Date.parse(row.finished) - Date.parse(row.started)) : <Took from={row.state === "running" ? row.started : null} to={null} />}</span>
    </>
  );
}

function Foot({ list }: { list: JobRows }) {
  const shown = `${count(list.rows.length)} shown`;
  if (list.state.value === "failed") return <ErrorMessage what={list.error.value} onAgain={() => void list.more()} />;
  return <p class="foot muted" role="status">{list.complete.value ? `${shown}; there are no more` : list.state.value === "more" ? `${shown}, loading more …` : `${shown}; scroll for more`}</p>;
}
