// The payload format that all Relais libraries share: `{"args": […], "kwargs": {…}}`.

import type * as api from "./api.ts";
import { isPlainObject } from "./json.ts";

/** The input of a task that handles another task's final failure. */
export interface Failure<Input = unknown> {
  /** The failed job's id. */
  id: string;
  task: string;
  input: Input;
  /** `failed` or `expired`. */
  state: string;
  error: string;
}

/** Workers ask for brief leases, which leave out the fields that aren't set. */
export type LeasedJob = Pick<api.Job, "id" | "queue" | "payload" | "checkpoint"> &
  Partial<Pick<api.Job, "metadata" | "secrets" | "array" | "completes" | "scheduled_at" | "attempts" | "failures">> & {
    attempt: number;
    fence: number;
    requires: { task: string };
    retry?: Pick<api.Retry, "max_attempts" | "on_lost">;
  };

export type Arguments = { args?: unknown[]; kwargs?: Record<string, unknown> };

/** A call that this worker's code can't accept, although a newer worker might. */
export class UnfitCall extends Error {}

export function toArguments(input: unknown, spread: boolean): Arguments {
  if (input === undefined) return { args: [] };
  if (!spread) return { args: [input] };
  if (Array.isArray(input)) return { args: input };
  if (isPlainObject(input)) return { kwargs: input };
  throw new TypeError("with `spread`, the input must be an array of arguments or an object of keyword arguments");
}

const PAYLOAD_KEYS = new Set(["args", "kwargs", "env", "map", "failure"]);

export function inputOf(job: LeasedJob): unknown {
  const payload: unknown = job.payload;
  if (!isPlainObject(payload) || !Object.keys(payload).every((key) => PAYLOAD_KEYS.has(key))) {
    throw new UnfitCall('the payload must look like {"args": [INPUT]}');
  }
  if (payload.map && job.array) return job.array.input;

  if (isPlainObject(payload.failure) && job.completes) {
    const { task, args, kwargs } = payload.failure as Arguments & { task: string };
    const { id, state, error } = job.completes;
    // The failed task may be a Python function with several parameters.
    const input = isSingleInput({ args, kwargs }) ? fromArguments({ args, kwargs }) : { args, kwargs };
    return { id, task, input, state, error: error ?? "" } satisfies Failure;
  }

  if (!isSingleInput(payload)) throw new UnfitCall("a handler takes either one argument or only keyword arguments");
  return fromArguments(payload);
}

function isSingleInput({ args = [], kwargs = {} }: Arguments): boolean {
  if (!Array.isArray(args) || !isPlainObject(kwargs)) return false;
  return args.length === 0 || (args.length === 1 && Object.keys(kwargs).length === 0);
}

function fromArguments({ args = [], kwargs = {} }: Arguments): unknown {
  return Object.keys(kwargs).length > 0 ? kwargs : args[0];
}

/** A workflow step has its secrets in the payload. */
export function secretsOf(job: LeasedJob): Record<string, string> {
  return job.secrets ?? (job.payload as { env?: Record<string, string> } | null)?.env ?? {};
}
