// What somebody should look at, the worst first. Pure: it shows what the API says, and only adds the order.

import type { Alert, Cluster, NodeRow, Queue, Schedule, Service, Workflow } from "../../api/types";
import { plural, span } from "../../format";
import type { Tone } from "../../parts/widgets";
import { hrefOf, hrefOfNode, hrefOfService, hrefOfWorkflow } from "../../router";

export interface Item {
  word: string;
  tone: Tone;
  text: string;
  href?: string;
  link?: string;
}

/** A queue whose oldest job waits longer than this is shown. */
const LONG_WAIT_MS = 5 * 60_000;
/** A node with less free memory than this is shown. */
const MEMORY_LOW = 256 << 20;

export function attention(
  cluster: Cluster | null,
  nodes: NodeRow[],
  queues: Queue[],
  schedules: Schedule[] = [],
  workflows: Workflow[] = [],
  services: Service[] = [],
): Item[] {
  const items: Item[] = [];
  if (cluster !== null && cluster.status !== "running") {
    const tone = cluster.status === "running (limited)" ? "warn" : "bad";
    items.push({ word: cluster.status, tone, text: cluster.reason || "the cluster is not running normally" });
  } else if (cluster !== null && !cluster.high_availability && cluster.nodes.registered > 1) {
    items.push({ word: "no redundancy", tone: "warn", text: `${cluster.survives}` });
  }
  for (const text of cluster?.warnings ?? []) items.push({ word: "warning", tone: "warn", text });
  for (const row of nodes)
    if (row.status !== "online" && row.status !== "left" && !isComingOrGoing(row)) items.push(ofNode(row));
  for (const row of nodes) {
    if (row.status !== "online" || row.memory_available_bytes === null || row.memory_available_bytes > MEMORY_LOW)
      continue;
    items.push({
      word: "low memory",
      tone: "warn",
      text: `${row.name} has ${Math.round(row.memory_available_bytes / (1 << 20))} MiB of memory left`,
      href: hrefOfNode(row.name),
      link: "View node",
    });
  }
  for (const row of queues) {
    const item = ofQueue(row);
    if (item !== null) items.push(item);
  }
  const ofTrouble = (word: string, kind: string, name: string, href: string, lacks?: string[]): Item => ({
    word,
    tone: ["failing", "late", "down", "incomplete"].includes(word) ? "bad" : "warn",
    text: `${kind} ${name}${lacks ? ` is missing ${lacks.join(", ")}` : ""}`,
    href,
    link: `View ${kind}`,
  });
  for (const { name, status, lacks } of schedules)
    items.push(ofTrouble(status, "schedule", name, hrefOf("schedules", { name }), lacks));
  for (const { name, status, lacks } of workflows)
    items.push(ofTrouble(status, "workflow", name, hrefOfWorkflow(name), lacks));
  for (const { name, status, lacks, rolled_back } of services) {
    const isBack = rolled_back !== null && (status === "healthy" || status === "updating");
    items.push(ofTrouble(isBack ? "rolled back" : status, "service", name, hrefOfService(name), lacks));
  }
  const rank: Record<Tone, number> = { bad: 0, warn: 1, busy: 2, calm: 3, ok: 4 };
  return items.sort((a, b) => rank[a.tone] - rank[b.tone]);
}

/** Whether an alert says all that the status of a schedule, a workflow or a service would. */
export function isExplained(
  kind: string,
  { name, status, lacks }: Schedule | Workflow | Service,
  alerts: Alert[],
): boolean {
  const event = status === "failing" ? "failed" : "late";
  const isAlertStatus = ["failing", "late", "down"].includes(status);
  return isAlertStatus && !lacks && alerts.some((one) => one.group === `${kind}/${name}` && one.event === event);
}

/** Of an ephemeral node, only unfitness needs attention. */
function isComingOrGoing(row: NodeRow): boolean {
  return row.ephemeral && row.status !== "limited";
}

function ofNode(row: NodeRow): Item {
  const tone: Tone = row.status === "offline" ? "bad" : row.status === "joining" ? "busy" : "warn";
  return {
    word: row.status,
    tone,
    text: `${row.name}${row.reason ? `: ${row.reason}` : ""}`,
    href: hrefOfNode(row.name),
    link: "View node",
  };
}

function ofQueue(row: Queue): Item | null {
  const link = { href: hrefOf("jobs", { queue: row.name, state: "queued" }), link: "View jobs" };
  if (row.unschedulable) {
    const { jobs, reason } = row.unschedulable;
    return {
      word: "can't run",
      tone: "bad",
      text: `no node can run ${plural(jobs, "job")} in queue ${row.name}: ${reason}`,
      ...link,
    };
  }
  if (row.paused && row.queued > 0) {
    return {
      word: "paused",
      tone: "warn",
      text: `queue ${row.name} is paused, with ${plural(row.queued, "queued job")}`,
      ...link,
    };
  }
  if (row.queued > 0 && (row.oldest_age_ms ?? 0) > LONG_WAIT_MS) {
    const held = row.held_by === null ? "" : `, held back by the queue's ${row.held_by} limit`;
    return {
      word: "waiting",
      tone: "warn",
      text: `the oldest job in queue ${row.name} has been waiting for ${span(row.oldest_age_ms)}${held}`,
      ...link,
    };
  }
  return null;
}
