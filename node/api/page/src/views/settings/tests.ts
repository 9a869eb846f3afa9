// Tests a stored connection or channel. Each test returns a message, or throws the reason why it failed.

import { now, requestJson } from "../../api/client";
import type { AlertPage, ChannelTest, Definition, GroupSubmitted, Job, Queue } from "../../api/types";
import { plural } from "../../format";
import { cluster, readQueues } from "../../live/data";
import { matchesQueue } from "../../rights";

/** A node that has no free slot for this long fails the test. */
const START_LIMIT_MS = 30_000;
const WAIT_SECONDS = 100;

export function test(tab: string, definition: Definition): Promise<string> {
  return tab === "channels" ? testChannel(definition) : testConnection(definition);
}

async function testChannel({ name }: Definition): Promise<string> {
  const { error } = await requestJson<ChannelTest>(`v1/channels/${encodeURIComponent(name)}:test`, { method: "POST" });
  if (error !== null) throw new Error(error);
  return `Sent a test message to ${name}.`;
}

/** Prefers a queue that exists and isn't paused, because submitting to any other name creates that queue. */
function queueFor(patterns: string[], known: Queue[]): string {
  const isAllowed = (queue: string) =>
    patterns.length === 0 || patterns.some((pattern) => matchesQueue(pattern, queue));
  const names = (paused: boolean) => known.filter((one) => one.paused === paused).map((one) => one.name);
  const usable = names(true).includes("default") ? names(false) : ["default", ...names(false)];
  return [...usable, ...names(true)].find(isAllowed) ?? patterns[0]?.replace("*", "test") ?? "default";
}

/** Runs a job on each node that should see the connection, as `relais connections test` does. */
async function testConnection({ name, queues }: Definition): Promise<string> {
  const known = await readQueues();
  const queue = queueFor(queues, known.queues);
  const isClusterPaused = cluster.peek()?.paused;
  if (isClusterPaused || known.queues.some((one) => one.name === queue && one.paused))
    throw new Error(`${name} can't be tested while ${isClusterPaused ? "the cluster" : `queue ${queue}`} is paused.`);

  const spec = {
    kind: "copy",
    payload: { test: name },
    name: `test of ${name}`,
    queue,
    placement: "every",
    priority: 100,
    timeout: "1m",
    retry: { on_lost: "fail" },
    expires_at: new Date(now() + START_LIMIT_MS).toISOString(),
  };
  const headers = { Prefer: "alert=delayed" };
  const { group } = await requestJson<GroupSubmitted>("v1/jobs", { method: "POST", body: spec, headers });
  await requestJson(`v1/groups/${group}?wait=${WAIT_SECONDS}s`, { limit: (WAIT_SECONDS + 10) * 1_000 });
  const { jobs } = await requestJson<{ jobs: Job[] }>(`v1/jobs?group=${group}&limit=500`);
  if (jobs.length === 0) throw new Error(`No node could test ${name}.`);

  const failed = jobs.filter((job) => job.state !== "succeeded");
  if (failed[0] !== undefined) {
    // If this fails, the alert is sent, which is the safe outcome.
    await dismissAlerts(group).catch(() => undefined);
    // A failed test isn't failed work, so it shouldn't be counted on the home page.
    await requestJson(`v1/jobs:delete?group=${group}`, { method: "POST" }).catch(() => undefined);
    const reason = failed[0].error?.message ?? "the test didn't finish in time";
    throw new Error(`${name} failed on ${failed.length} of ${plural(jobs.length, "node")}: ${reason}`);
  }

  const warning = jobs.map((job) => (job.result as { warning?: string } | null)?.warning).find(Boolean);
  return `${name} works on ${plural(jobs.length, "node")}${warning ? `, but ${warning}` : "."}`;
}

/** The person who started the test sees its failure, so nobody else needs to be notified. */
async function dismissAlerts(group: string): Promise<void> {
  const { alerts } = await requestJson<AlertPage>("v1/alerts");
  // A higher count means that other jobs failed too.
  const ids = alerts.filter((alert) => alert.whole === group && alert.count === 1).map((alert) => alert.id);
  if (ids.length > 0)
    await requestJson("v1/alerts:dismiss", { method: "POST", body: { ids, note: "seen in the web UI" } });
}
