// The rows of the list of jobs, read in pages. A row keeps few fields, so that 100,000 of them fit in memory. An event
// replaces its row. At the top, the list is read again after a change. Further down no row moves,
// and a notice says that there are new jobs.

import { signal } from "@preact/signals";
import { requestJson, errorText } from "../api/client";
import { argumentsOf } from "../api/job";
import { ENDED, type Job, type JobPage, type JobState } from "../api/types";
import { type CopyPayload, endText } from "../copy_job";
import type { ClusterEvent } from "./connection";

/** What is kept of a job. */
export type Row = Readonly<{
  id: string;
  name: string;
  kind: string;
  queue: string;
  state: JobState;
  priority: number;
  attempt: number;
  node: string | null;
  created: string;
  started: string | null;
  finished: string | null;
  progress: string | null;
  /** The beginning of a task's arguments. */
  call: string;
  isMarkedDone: boolean;
  isTrial: boolean;
  /** The number of the job in its array. */
  index: number | null;
  /** Whether the row stands for a whole array, and has the id of its group. */
  isArray: boolean;
  /** The Relais command that made the job for a test of its own. */
  test: "drill" | "benchmark" | null;
}>;

const PAGE = 250;
/** Rows left below the screen when the next page is asked for. */
export const AHEAD = 120;
const DEBOUNCE_MS = 700;
/** Further down than this the reader has left the top. */
const SCROLLED_PX = 300;

export class JobRows {
  rows: readonly Row[] = [];
  private readonly positions = new Map<string, number>();
  private cursor: string | null = null;
  private loading: AbortController | null = null;
  private timer: ReturnType<typeof setTimeout> | undefined;
  private isOver = false;
  /** The number of pages that the rows came from. */
  private pages = 0;
  /** Grows with each change of the rows. */
  readonly turn = signal(0);
  readonly state = signal<"first" | "more" | "ready" | "failed">("first");
  readonly complete = signal(false);
  readonly error = signal("");
  /** Whether jobs came that the list does not show. */
  readonly news = signal(false);
  /** Whether the reader is at the top. */
  atTop = true;

  /** Whether each job of an array has a row of its own. */
  private readonly showsMembers: boolean;

  constructor(readonly filter: string) {
    const query = new URLSearchParams(filter);
    this.showsMembers = query.has("group") || query.has("search");
  }

  private path(cursor: string | null): string {
    const query = new URLSearchParams(this.filter);
    query.set("limit", String(PAGE));
    query.set("consistency", "local");
    if (cursor !== null) query.set("cursor", cursor);
    return `v1/jobs?${query}`;
  }

  /** Reads the top of the list again. */
  async begin(): Promise<void> {
    this.loading?.abort();
    const own = new AbortController();
    this.loading = own;
    let goesOn = false;
    try {
      const pages = await this.readTop(own.signal);
      // The scroll position may not have been reported yet.
      if (this.rows.length > 0 && (!this.atTop || (globalThis.scrollY ?? 0) > SCROLLED_PX)) {
        // The user has scrolled down meanwhile, so the rows must not move.
        this.news.value = true;
        goesOn = true;
        return;
      }
      this.rows = [];
      this.positions.clear();
      this.pages = 0;
      this.news.value = false;
      for (const page of pages) this.take(page);
      // A page may not fill the screen: an array is one row, and a search ends a page early.
      goesOn = this.rows.length < AHEAD;
    } catch (error) {
      this.fail(error, own);
    } finally {
      if (this.loading === own) this.loading = null;
      // The next page may have been on its way when this began.
      if (goesOn) void this.more();
    }
  }

  /** Reads enough pages to replace the rows at the top, so that none of them vanishes until a later page brings it back. */
  private async readTop(signal: AbortSignal): Promise<JobPage[]> {
    const pages: JobPage[] = [];
    const ids = new Set<string>();
    let cursor: string | null = null;
    do {
      const page: JobPage = await requestJson<JobPage>(this.path(cursor), { signal, limit: 10_000 });
      pages.push(page);
      for (const job of page.jobs) ids.add(this.arrayOf(job) ?? job.id);
      cursor = this.cursorAfter(page);
    } while (cursor !== null && ids.size < Math.min(this.rows.length, AHEAD));
    return pages;
  }

  /** Reads on until there is a new row, unless that is being done or the list is complete. */
  async more(): Promise<void> {
    if (this.loading !== null || this.complete.peek() || this.cursor === null || this.isOver) return;
    const own = new AbortController();
    this.loading = own;
    try {
      // The view asks for more only when the number of rows changes.
      const known = this.rows.length;
      while (this.cursor !== null && this.rows.length === known) {
        this.state.value = "more";
        this.take(await requestJson<JobPage>(this.path(this.cursor), { signal: own.signal, limit: 20_000 }));
      }
    } catch (error) {
      this.fail(error, own);
    } finally {
      if (this.loading === own) this.loading = null;
    }
  }

  /** The id of the array whose row stands for this job, if there is one. */
  private arrayOf(job: Job | undefined): string | null {
    return this.showsMembers ? null : (job?.group ?? null);
  }

  private cursorAfter(page: JobPage): string | null {
    // The other members of an array need not be read. Their ids come after that of its group.
    const array = this.arrayOf(page.jobs.at(-1));
    return array && page.next_cursor ? `c${array.replaceAll("-", "")}` : page.next_cursor;
  }

  private take(page: JobPage): void {
    const added: Row[] = [];
    for (const job of page.jobs) {
      const array = this.arrayOf(job);
      const row = array === null ? slim(job) : { ...slim(job), id: array, index: null, isArray: true };
      if (this.positions.has(row.id)) continue;
      this.positions.set(row.id, this.rows.length + added.length);
      added.push(row);
    }
    this.rows = this.rows.concat(added);
    this.pages += 1;
    this.cursor = this.cursorAfter(page);
    this.complete.value = page.next_cursor === null;
    this.state.value = "ready";
    this.turn.value += 1;
  }

  private fail(error: unknown, own: AbortController): void {
    if (own.signal.aborted) return;
    this.error.value = errorText(error);
    this.state.value = "failed";
  }

  end(): void {
    this.isOver = true;
    this.loading?.abort();
    clearTimeout(this.timer);
  }

  /** Reads running jobs at the top again, because no event tells their progress. */
  poll(): void {
    if (this.atTop && this.rows.slice(0, PAGE).some((row) => row.state === "running")) this.soonRead();
  }

  happened({ name, data }: ClusterEvent): void {
    if (name !== "reset" && !name.startsWith("job.")) return;
    const position = this.positions.get(data.job ?? "") ?? -1;
    const row = this.rows[position];
    const updated = row && afterEvent(row, { name, data });
    if (updated) {
      this.rows = this.rows.with(position, updated);
      this.soonDrawn();
    }
    if (row === undefined || name === "job.forgotten" || this.atTop) this.soonRead();
  }

  private drawing = false;

  private soonDrawn(): void {
    if (this.drawing) return;
    this.drawing = true;
    requestAnimationFrame(() => {
      this.drawing = false;
      this.turn.value += 1;
    });
  }

  private soonRead(): void {
    if (!this.atTop) {
      this.news.value = true;
      return;
    }
    // A list that needs many pages is read less often, so that a long search does not keep the node busy.
    this.timer ??= setTimeout(
      () => {
        this.timer = undefined;
        if (this.isOver || document.hidden) return;
        // An answer that is on its way may be older than the event.
        if (this.atTop && this.loading === null) void this.begin();
        else this.soonRead();
      },
      DEBOUNCE_MS * Math.max(1, this.pages),
    );
  }
}

function slim(job: Job): Row {
  return {
    id: job.id,
    name: job.name ?? described(job),
    kind: job.kind,
    queue: job.queue,
    state: job.state,
    priority: job.priority,
    attempt: job.attempt,
    node: job.node ?? job.worker,
    created: job.created_at,
    started: job.started_at,
    finished: job.finished_at,
    progress: job.progress,
    index: job.array?.index ?? null,
    isArray: false,
    test: testCommandOf(job),
    call: callOf(job),
    isMarkedDone: job.marked_done !== undefined,
    isTrial: job.trial === true,
  };
}

/** `relais drill` and `relais bench` label their jobs. */
export function testCommandOf(job: Pick<Job, "kind" | "queue" | "labels">): Row["test"] {
  if (job.kind !== "noop") return null;
  if (job.labels["drill"] !== undefined) return "drill";
  return job.queue === "relais-bench" || job.labels["bench"] !== undefined ? "benchmark" : null;
}

/** The list is read as plain JSON, which rounds long numbers. It leaves them out, so that it shows no wrong id. */
function callOf(job: Job): string {
  if (job.kind !== "external" || !job.requires.task) return "";
  const unlessRounded = (_: string, value: unknown) =>
    Number.isInteger(value) && !Number.isSafeInteger(value) ? "…" : value;
  return argumentsOf(JSON.stringify(job.payload, unlessRounded)).slice(0, 120);
}

/** A job without a name is shown by its command or URL. */
export function described(job: Pick<Job, "kind" | "payload">): string {
  const payload = job.payload as
    ({ command?: string[]; url?: string; method?: string; query?: unknown } & CopyPayload) | null;
  if (job.kind === "copy" && payload?.from && payload.to)
    return `${endText(payload.from)} → ${endText(payload.to)}`.slice(0, 120);
  if (job.kind === "exec" && Array.isArray(payload?.command)) return payload.command.join(" ").slice(0, 120);
  if (job.kind === "http" && payload?.url) return `${payload.method ?? "GET"} ${payload.url}`.slice(0, 120);
  if (job.kind === "sql" && typeof payload?.query === "string") return payload.query.slice(0, 120);
  return job.kind;
}

/** Returns the row as it is after an event, or `null` if the event doesn't affect it. */
function afterEvent(row: Row, { name, data }: ClusterEvent): Row | null {
  const state = data.state as JobState | undefined;
  if (state !== undefined) return { ...row, state, finished: ENDED.has(state) ? (data.at ?? null) : null };
  if (name !== "job.attempt_started") return null;
  return { ...row, attempt: row.attempt + 1, started: data.at ?? row.started, node: data.node ?? row.node };
}
