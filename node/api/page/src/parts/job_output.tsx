// The output of a job of which a view has only the id.

import { requestText } from "../api/client";
import { readJob } from "../api/job";
import type { ExactJob } from "../api/types";
import { type Resource, useResource } from "../live/resource";
import { LogView } from "./log/view";
import { ErrorMessage } from "./widgets";

const POLL_MS = 2_000;

async function read(path: string, signal: AbortSignal): Promise<ExactJob> {
  return readJob(await requestText(path, { signal }));
}

export function useJobOnly(id: string): Resource<ExactJob> {
  return useResource(`v1/jobs/${id}`, ["reset"], POLL_MS, { read });
}

export function OutputOf({ job }: { job: ExactJob }) {
  return job.attempts.length === 0 ? null : <LogView job={job.id} attempts={job.attempts.map((one) => one.number)} />;
}

export function JobOutput({ id }: { id: string }) {
  const { value, error, again } = useJobOnly(id);
  if (value.value !== null) return <OutputOf job={value.value} />;
  return error.value === null ? null : <ErrorMessage what={error.value} onAgain={again} />;
}
