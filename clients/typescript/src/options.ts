// Job options, and the API fields that they map to.

import type { JobSpec } from "./api.ts";
import { apiDuration, apiTime, type Duration, type Time } from "./duration.ts";
import { isPlainObject } from "./json.ts";
import type { Transaction } from "./outbox.ts";
import type { Failure } from "./payload.ts";

export const FOLLOW_UP: unique symbol = Symbol("follow-up job");

/** A task whose input is a `Failure`. */
export interface FailureHandler<Input> {
  readonly [FOLLOW_UP]: (failed: JobSpec, input?: Failure<Input>) => JobSpec;
}

/** Options that can be set for a task, and overridden for each call. */
export interface JobOptions<Input = unknown> {
  queue?: string;
  /** From 0 to 100. Higher priorities run first, and the default is 50. */
  priority?: number;
  /** How often to retry after an error or a timeout. The default is 0. */
  retries?: number;
  /** By default, the first retry waits up to 1s, and the delay doubles until it reaches 10m. */
  backoff?: { delay?: Duration; factor?: number; maxDelay?: Duration; jitter?: boolean };
  /** Fails the job instead of rerunning it if its worker is lost or stopped. */
  atMostOnce?: boolean;
  /** The time limit for each attempt. */
  timeout?: Duration;
  delay?: Duration;
  /** While a job of this task holds the key, a call returns that job. */
  unique?: string | { key: string; for?: Duration; onConflict?: "return" | "reject" | "replace" };
  /** Replaces an earlier call with the same key that hasn't started. */
  debounce?: { key: string; delay: Duration; maxWait?: Duration };
  /** Limits how many jobs with this key run at once, across the cluster. */
  concurrency?: { key: string; limit?: number };
  /** The tenant, for fair shares. */
  share?: string | number;
  /** A task to run when the job fails for good. */
  onFailure?: FailureHandler<Input>;
  /** Deletes the input as soon as the job succeeds. */
  dropPayload?: boolean;
  labels?: Record<string, string>;
  metadata?: Record<string, unknown>;
  /** Maps the names in the handler's `secrets` to the cluster's secrets. */
  secrets?: Record<string, string>;
  /** Any other job fields, as the HTTP API names them. */
  fields?: Partial<JobSpec>;
}

export interface SubmitOptions<Input = unknown> extends JobOptions<Input> {
  /** An idempotency key. For 24 hours, a repeated call returns the first job. */
  key?: string;
  runAt?: Time;
  expiresAt?: Time;
  /** Jobs that must succeed first. */
  dependsOn?: readonly (string | { readonly id: string })[];
  /** Stores the job in the outbox, so that it is submitted only if this transaction commits. */
  transaction?: Transaction;
}

export type Schedule<Input = unknown> = ({ cron: string; every?: never } | { every: Duration; cron?: never }) & {
  /** The default is UTC. */
  timeZone?: string;
  /** The default is the task's name. */
  name?: string;
  /** Any other schedule fields, as the HTTP API names them. */
  fields?: Record<string, unknown>;
} & (undefined extends Input ? { input?: Input } : { input: Input });

/** A cron expression is enough for a task that needs no input. */
type Scheduled<Input> = Schedule<Input> | (undefined extends Input ? string : never);

export interface TaskOptions<Input = unknown> extends JobOptions<Input> {
  /** When to run the task. `relais-jobs apply` stores the schedules. */
  schedule?: Scheduled<Input> | readonly Scheduled<Input>[];
}

type Options = Required<Omit<SubmitOptions<never>, "transaction" | "onFailure">>;

const FIELDS: { [Name in keyof Options]: (value: Options[Name]) => Partial<JobSpec> } = {
  queue: (queue) => ({ queue }),
  priority: (priority) => ({ priority }),
  retries: (retries) => ({ retry: { max_attempts: count(retries) + 1 } }),
  backoff: (backoff) => {
    const { delay, factor, maxDelay, jitter } = parts("backoff", backoff, ["delay", "factor", "maxDelay", "jitter"]);
    return {
      retry: {
        initial_interval: apiDuration(delay, "backoff.delay"),
        backoff_coefficient: factor,
        maximum_interval: apiDuration(maxDelay, "backoff.maxDelay"),
        jitter: jitter === undefined ? undefined : jitter ? "full" : "none",
      },
    };
  },
  atMostOnce: (isSet) => ({ retry: { on_lost: isSet ? "fail" : "retry" } }),
  timeout: (timeout) => ({ timeout: apiDuration(timeout, "timeout") }),
  delay: (delay) => ({ delay: apiDuration(delay, "delay") }),
  unique: (unique) => {
    if (typeof unique === "string") return { unique: { key: unique } };
    const given = parts("unique", unique, ["key", "for", "onConflict"]);
    return { unique: { key: given.key, for: apiDuration(given.for, "unique.for"), on_conflict: given.onConflict } };
  },
  debounce: (debounce) => {
    const { key, delay, maxWait } = parts("debounce", debounce, ["key", "delay", "maxWait"]);
    return {
      debounce: {
        key,
        delay: apiDuration(delay, "debounce.delay"),
        max_wait: apiDuration(maxWait, "debounce.maxWait"),
      },
    };
  },
  concurrency: (concurrency) => ({ concurrency: parts("concurrency", concurrency, ["key", "limit"]) }),
  share: (share) => ({ share: String(share) }),
  dropPayload: (isSet) => ({ drop_payload: isSet }),
  labels: (labels) => ({ labels }),
  metadata: (metadata) => ({ metadata }),
  secrets: (secrets) => ({ secrets }),
  fields: (fields) => fields,
  key: (key) => ({ idempotency_key: key }),
  runAt: (time) => ({ run_at: apiTime(time, "runAt") }),
  expiresAt: (time) => ({ expires_at: apiTime(time, "expiresAt") }),
  dependsOn: (jobs) => ({ depends_on: jobs.map((job) => ({ id: typeof job === "string" ? job : job.id })) }),
};

function count(retries: number): number {
  if (!Number.isInteger(retries) || retries < 0) throw new TypeError("retries must be a whole number, such as 3");
  return retries;
}

export function parts<T extends object>(name: string, value: T, known: readonly (keyof T & string)[]): T {
  if (!isPlainObject(value) || !Object.keys(value).every((key) => known.includes(key as keyof T & string))) {
    throw new TypeError(`${name} must be an object with only these properties: ${known.join(", ")}`);
  }
  return value;
}

/** Returns a copy of `job` with the options applied. */
export function withOptions(job: JobSpec, options: Partial<Options>): JobSpec {
  for (const [name, value] of Object.entries(options)) {
    if (!Object.hasOwn(FIELDS, name)) {
      throw new TypeError(`unknown option "${name}"; the options are ${Object.keys(FIELDS).join(", ")} and onFailure`);
    }
    const toFields = FIELDS[name as keyof Options] as (value: unknown) => Partial<JobSpec>;
    if (value != null) job = merged(job, toFields(value));
  }

  if (job.retry?.on_lost === "fail" && (job.retry.max_attempts ?? 1) > 1) {
    throw new TypeError("retries could run an atMostOnce task twice; throw Postpone where it is safe to run it again");
  }
  return job;
}

function merged<T extends object>(base: T, changes: Partial<T>): T {
  const result: Record<string, unknown> = { ...(base as object) };
  for (const [name, value] of Object.entries(changes)) {
    const before = result[name];
    if (value !== undefined)
      result[name] = isPlainObject(before) && isPlainObject(value) ? merged(before, value) : value;
  }
  return result as T;
}
