// Finds objects of any kind by a part of their name or of their id.

import { requestJson } from "../api/client";
import type { Alert, Job, JobPage, QueuePage } from "../api/types";
import { shortId } from "../format";
import { queuesPath } from "../live/data";
import { described } from "../live/rows";
import { hrefOf, hrefOfJob, hrefOfNode, hrefOfService, hrefOfWorkflow, hrefOfWorkflowRun } from "../router";
import { hrefOfAlert } from "../views/alerts/links";

export interface Hit {
  kind: string;
  name: string;
  href: string;
  detail?: string;
}

const NAMED_MAX = 8;
const QUEUES_MAX = 3;
const JOBS_MAX = 5;
const JOBS_READ = 30;

/** The kinds of which the API lists all objects at once, each with the address of one. */
const NAMED: [kind: string, href: (name: string) => string][] = [
  ["workflow", hrefOfWorkflow],
  ["schedule", (name) => hrefOf("schedules", { name })],
  ["service", hrefOfService],
  ["node", hrefOfNode],
  ["cursor", () => hrefOf("cursors")],
  ["connection", () => hrefOf("settings", { tab: "connections" })],
  ["secret", () => hrefOf("settings", { tab: "secrets" })],
  ["channel", () => hrefOf("settings", { tab: "channels" })],
];

/** A user may lack the right to some lists. The search then goes on without them. */
async function fromAll(sources: Promise<Hit[]>[]): Promise<Hit[]> {
  const answers = await Promise.allSettled(sources);
  return answers.flatMap((answer) => (answer.status === "fulfilled" ? answer.value : []));
}

/** Reads the names among which `matching` searches. */
export function readNames(): Promise<Hit[]> {
  return fromAll(
    NAMED.map(async ([kind, href]) => {
      const page = await requestJson<Record<string, { name: string }[]>>(`v1/${kind}s?consistency=local`);
      return (page[`${kind}s`] ?? []).map(({ name }) => ({ kind, name, href: href(name) }));
    }),
  );
}

/** A name that begins with the text comes first, and a shorter one before a longer one. */
export function matching(all: Hit[], text: string): Hit[] {
  const place = (hit: Hit) => hit.name.toLowerCase().indexOf(text.toLowerCase());
  const found = all.filter((hit) => place(hit) >= 0);
  return found
    .toSorted((a, b) => Math.sign(place(a)) - Math.sign(place(b)) || a.name.length - b.name.length)
    .slice(0, NAMED_MAX);
}

async function queuesWith(text: string, signal: AbortSignal): Promise<Hit[]> {
  const { queues } = await requestJson<QueuePage>(queuesPath(text), { signal });
  return queues
    .slice(0, QUEUES_MAX)
    .map(({ name }) => ({ kind: "queue", name, href: hrefOf("jobs", { queue: name }) }));
}

async function jobsWith(text: string, signal: AbortSignal): Promise<Hit[]> {
  const query = new URLSearchParams({ search: text, limit: String(JOBS_READ), consistency: "local" });
  const { jobs } = await requestJson<JobPage>(`v1/jobs?${query}`, { signal });
  // The steps of a workflow have its name, and would crowd out its runs.
  const isStep = (job: Job) => Number(job.run !== null && job.run !== job.id);
  return jobs
    .toSorted((a, b) => isStep(a) - isStep(b))
    .slice(0, JOBS_MAX)
    .map((job) => {
      const isRun = job.run === job.id;
      return {
        kind: isRun ? "run" : "job",
        name: job.name ?? described(job),
        href: isRun ? hrefOfWorkflowRun(job.id) : hrefOfJob(job.id),
        detail: `${job.state}, ${shortId(job.id)}`,
      };
    });
}

async function alertWith(id: string, signal: AbortSignal): Promise<Hit[]> {
  if (!/^[\da-f]{16}$/.test(id)) return [];
  const alert = await requestJson<Alert>(`v1/alerts/${id}`, { signal });
  return [{ kind: "alert", name: alert.local_summary, href: hrefOfAlert(alert) }];
}

/** Asks the node for the kinds of objects of which there can be very many. */
export function askNode(text: string, signal: AbortSignal): Promise<Hit[]> {
  return fromAll([alertWith, queuesWith, jobsWith].map((source) => source(text, signal)));
}
