// What several views show: the cluster, its nodes, its queues and the counts of jobs. It is read again when an event
// says that it changed, and every 2 s for values without events (load, memory, ages). Nothing is read while the
// page is hidden. If there are many queues, only the most important ones are read.

import { signal } from "@preact/signals";
import { requestJson, RequestError, errorText } from "../api/client";
import type { Cluster, JobCounts, NodeRow, Queue, QueuePage } from "../api/types";
import { readMe } from "../rights";
import { where } from "../router";
import { noteResponse, link, listen, noteNoResponse } from "./connection";

const POLL_MS = 2_000;
/** A frozen node accepts the connection but never responds. */
const LIMIT_MS = 4_000;
/** Events come in bursts, so each object is read at most once in this time. */
const DEBOUNCE_MS = 250;
/** The queues are many, and change with each job. */
const QUEUES_CALM_MS = 2_000;
/** Queues that are shown at once. */
export const QUEUES_MAX = 100;
/** The views that show queues beside other things, or offer their names. */
const QUEUE_VIEWS: ReadonlySet<string> = new Set(["home", "cluster", "jobs", "schedules", "submit"]);

export const cluster = signal<Cluster | null>(null);
export const nodes = signal<NodeRow[] | null>(null);
/** The last report of each node. It is kept when the node goes down. */
export const lastReports = signal<ReadonlyMap<string, { row: NodeRow; at: number }>>(new Map());
/** The queues that matter most: with jobs that can't run, then with the most jobs. */
export const queues = signal<Queue[] | null>(null);
/** How many queues there are. */
export const queueCount = signal(0);
export const counts = signal<JobCounts | null>(null);
/** Why the last request failed; `null` when it did not. */
export const dataError = signal<string | null>(null);
/** Grows with each round of requests, for charts over time. */
export const round = signal(0);

interface Part {
  read: () => Promise<void>;
  isNeeded: () => boolean;
  /** Beginnings of the names of events that change it. */
  events: string[];
  debounceMs: number;
  timer: ReturnType<typeof setTimeout> | null;
  busy: boolean;
  again: boolean;
}

function part(read: () => Promise<void>, events: string[], debounceMs = DEBOUNCE_MS): Part {
  return { read, isNeeded: () => true, events, debounceMs, timer: null, busy: false, again: false };
}

function get<T>(path: string): Promise<T> {
  return requestJson<T>(path, { limit: LIMIT_MS });
}

/** The path of the first queues whose names contain `name`. */
export function queuesPath(name: string): string {
  return `v1/queues?${new URLSearchParams({ limit: String(QUEUES_MAX), ...(name === "" ? {} : { name }), consistency: "local" })}`;
}

export function readQueues(name = ""): Promise<QueuePage> {
  return get<QueuePage>(queuesPath(name));
}

async function takeQueues(): Promise<void> {
  const page = await readQueues();
  queues.value = page.queues;
  queueCount.value = page.total ?? page.queues.length;
}

const parts: Part[] = [
  part(async () => void (cluster.value = await get<Cluster>("v1/cluster")), ["cluster.", "node.", "reset"]),
  part(
    async () => takeNodes((await get<{ nodes: NodeRow[] }>("v1/nodes?consistency=local")).nodes),
    ["cluster.", "node.", "reset"],
  ),
  { ...part(takeQueues, ["job.", "reset"], QUEUES_CALM_MS), isNeeded: () => QUEUE_VIEWS.has(where.peek().view) },
  part(
    async () => void (counts.value = await get<JobCounts>("v1/jobs:count?group_by=state&consistency=local")),
    ["job.", "reset"],
  ),
];

/** Whether a node in this status reports current figures. */
export function isReporting(row: NodeRow): boolean {
  return row.status !== "offline" && row.status !== "left";
}

/** The slots of the nodes that report. An instance of a service runs without a slot, unless it asks for one. */
export function slotsInUse(rows: NodeRow[]): { used: number; all: number } {
  const working = rows.filter(isReporting);
  return {
    used: working.reduce((sum, row) => sum + row.slots_used, 0),
    all: working.reduce((sum, row) => sum + row.slots, 0),
  };
}

function takeNodes(rows: NodeRow[]): void {
  const figures = new Map(lastReports.peek());
  for (const row of rows) {
    if (!isReporting(row) || row.cpu_percent === null) continue;
    figures.set(row.name, { row, at: Date.now() - (row.last_heard_ms ?? 0) });
  }
  lastReports.value = figures;
  nodes.value = rows;
}

async function fetchPart(one: Part): Promise<void> {
  // Without a request, nothing is known about the node, so this mustn't count as a response.
  if (!one.isNeeded()) return;
  if (one.busy) {
    one.again = true;
    return;
  }
  one.busy = true;
  try {
    await one.read();
    noteResponse();
    dataError.value = null;
  } catch (error) {
    if (error instanceof RequestError && error.silent) noteNoResponse();
    else noteResponse();
    dataError.value = errorText(error);
  }
  one.busy = false;
  if (one.again) {
    one.again = false;
    soon(one);
  }
}

function soon(one: Part): void {
  one.timer ??= setTimeout(() => {
    one.timer = null;
    void fetchPart(one);
  }, one.debounceMs);
}

/** Reads everything now. */
export async function refresh(): Promise<void> {
  await Promise.all([...parts.map(fetchPart), readMe()]);
  round.value += 1;
}

export function startData(): void {
  listen(({ name }) => {
    if (document.hidden) return;
    for (const one of parts) {
      if (!one.events.some((start) => name.startsWith(start))) continue;
      // A change of role is shown at once.
      if (name.startsWith("cluster.")) void fetchPart(one);
      else soon(one);
    }
  });
  const turn = async () => {
    // Without a token, each request would be refused.
    if (!document.hidden && link.peek() !== "denied") await refresh();
    setTimeout(turn, POLL_MS);
  };
  // Only some views need the queues.
  where.subscribe(() => {
    if (!document.hidden && queues.peek() === null) void refresh();
  });
  document.addEventListener("visibilitychange", () => {
    if (!document.hidden) void refresh();
  });
  void turn();
}
