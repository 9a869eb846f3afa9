// Runs tasks in the test's own process, without a cluster.

import { randomUUID } from "node:crypto";
import type * as api from "../api.ts";
import { testing, type Callees } from "../connection.ts";
import { JobFailedError, RelaisError } from "../errors.ts";
import type { End, Executable, News } from "../execution.ts";
import type { Job } from "../job.ts";
import type { LeasedJob } from "../payload.ts";

/** Delays are skipped, so a handler that always postpones itself would never let the test end. */
const POSTPONEMENTS_MAX = 100;

export interface InlineJobs extends Disposable {
  /** The jobs that were submitted, in the format of the HTTP API. */
  readonly submitted: readonly api.JobSpec[];
  /** Submits the jobs that were added to the outbox. Call it after your transaction has committed. */
  commit(): Promise<void>;
}

/** Until the result is disposed, `submit` runs the task's handler, with its retries, before it resolves. */
export function runInline(): InlineJobs {
  const submitted: api.JobSpec[] = [];
  const outbox: [api.JobSpec, Callees][] = [];
  const byKey = new Map<unknown, Promise<Job>>();

  const submit = (job: api.JobSpec, callees: Callees): Promise<Job> =>
    byKey.getOrInsertComputed(job.idempotency_key, () => {
      submitted.push(copy(job));
      return run(job, callees);
    });

  const previous = testing.inline;
  testing.inline = { submit, addToOutbox: (job, callees) => void outbox.push([copy(job), callees]) };
  return {
    submitted,
    async commit() {
      for (const [job, callees] of outbox.splice(0)) await submit(job, callees);
    },
    [Symbol.dispose]() {
      testing.inline = previous;
    },
  };
}

function copy<T>(value: T): T {
  return JSON.parse(JSON.stringify(value)) as T;
}

async function run(spec: api.JobSpec, callees: Callees, completes?: api.Completes): Promise<Job> {
  const id = randomUUID();
  const end = await attemptUntilEnd(id, copy(spec), callees.task, completes);
  if (!end) return inlineJob(id, () => unavailable("the result of a job whose handler is in another program"));
  if (end.action === "complete") return inlineJob(id, async () => copy(end.body.result ?? null));

  const error =
    end.action === "fail" ? `${end.body.error?.type}: ${end.body.error?.message}` : (end.note ?? "postponed");
  if (spec.on_complete) await run(spec.on_complete, { task: callees.onFailure }, { id, state: "failed", error });
  return inlineJob(id, () => Promise.reject(new JobFailedError(id, "failed", error, end.note ?? "")));
}

async function attemptUntilEnd(
  id: string,
  spec: api.JobSpec,
  task: Executable | undefined,
  completes: api.Completes | undefined,
): Promise<End | undefined> {
  const retry = { max_attempts: spec.retry?.max_attempts ?? 1, on_lost: "retry" as const };
  const news: News = {};

  for (let attempt = 1, failures = 0; ; attempt++) {
    const job = {
      ...copy({ id, queue: spec.queue ?? "default", payload: spec.payload, metadata: spec.metadata }),
      requires: { task: spec.requires?.task ?? "" },
      checkpoint: (news.checkpoint as string | undefined) ?? null,
      fence: attempt,
      attempt,
      failures,
      retry,
      completes,
    } as LeasedJob;
    const end = await task?.execution(job, (update) => Object.assign(news, update))?.run();

    const isPostponed = end?.action === "release" && attempt - failures <= POSTPONEMENTS_MAX;
    const isRetried = end?.action === "fail" && end.body.retryable && ++failures < retry.max_attempts;
    if (!isPostponed && !isRetried) return end;
  }
}

function inlineJob(id: string, result: () => Promise<unknown>): Job {
  return {
    id,
    result,
    cancel: () => Promise.resolve(),
    info: () => unavailable("info()"),
    output: () => unavailable("output()"),
    reschedule: () => unavailable("reschedule()"),
  };
}

function unavailable(what: string): Promise<never> {
  return Promise.reject(new RelaisError(`${what} isn't available inline; test with startNode() instead`));
}
