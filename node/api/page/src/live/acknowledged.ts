// Failed jobs that somebody has acknowledged in this browser. They no longer need attention. A job that fails again
// does.

import { computed, signal } from "@preact/signals";
import { cluster } from "./data";

interface Acknowledged {
  /** All failures up to this time are acknowledged. */
  until: string;
  /** The end of each failure that was acknowledged alone, by job. */
  jobs: Record<string, string>;
}

export interface Failure {
  id: string;
  finished_at: string | null;
}

const NONE: Acknowledged = { until: "", jobs: {} };
const JOBS_MAX = 500;
/** Grows with each change of what is stored. */
const turn = signal(0);

function key(): string {
  return `relais.acknowledged.${cluster.value?.id ?? ""}`;
}

const acknowledged = computed<Acknowledged>(() => {
  void turn.value;
  try {
    return { ...NONE, ...(JSON.parse(localStorage.getItem(key()) ?? "{}") as Partial<Acknowledged>) };
  } catch {
    return NONE;
  }
});

function keep(next: Acknowledged): void {
  const newest = Object.entries(next.jobs)
    .filter(([, at]) => at > next.until)
    .slice(-JOBS_MAX);
  localStorage.setItem(key(), JSON.stringify({ until: next.until, jobs: Object.fromEntries(newest) }));
  turn.value += 1;
}

/** Whether the failure still needs attention. */
export function isOpen({ id, finished_at }: Failure): boolean {
  const { until, jobs } = acknowledged.value;
  return finished_at !== null && finished_at > until && jobs[id] !== finished_at;
}

/** Acknowledges one failure. */
export function acknowledge({ id, finished_at }: Failure): void {
  const known = acknowledged.peek();
  if (finished_at !== null) keep({ ...known, jobs: { ...known.jobs, [id]: finished_at } });
}

/** Acknowledges these failures and all earlier ones. */
export function acknowledgeAll(failures: Failure[]): void {
  const known = acknowledged.peek();
  const ends = failures.map((one) => one.finished_at ?? "");
  keep({ ...known, until: [known.until, ...ends].reduce((a, b) => (a > b ? a : b)) });
}
