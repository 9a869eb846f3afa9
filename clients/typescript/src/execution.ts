// Calls a handler, and turns its return value or exception into the attempt's final report.

import { inspect } from "node:util";
import type * as api from "./api.ts";
import { Delay, Fail, Postpone } from "./errors.ts";
import { checkJson } from "./json.ts";
import { inputOf, secretsOf, UnfitCall, type LeasedJob } from "./payload.ts";
import { describeIssues, type Schema } from "./schema.ts";

const RESULT_BYTES_MAX = 64 << 10;
const CHECKPOINT_BYTES_MAX = 4 << 10;
const TEXT_CHARS_MAX = 4000;

export type Handler<Input, Result> = (input: Input, context: TaskContext) => Result | PromiseLike<Result>;

/** The attempt that a handler is running. */
export interface TaskContext {
  /** The job's id. */
  readonly id: string;
  readonly task: string;
  readonly queue: string;
  /** Starts at 1, and also counts lost and postponed attempts. */
  readonly attempt: number;
  /** How many retries the job has used. */
  readonly retries: number;
  readonly maxRetries: number;
  /** A fencing token, which increases with each attempt. */
  readonly fence: number;
  readonly metadata: Readonly<Record<string, unknown>>;
  readonly secrets: Readonly<Record<string, string>>;
  /** The scheduled time, if a schedule created the job. */
  readonly scheduledAt: Date | undefined;
  /** The value that an earlier attempt saved. */
  readonly checkpoint: unknown;
  /** Aborts if the job is cancelled or times out, or if the worker has to give it up. */
  readonly signal: AbortSignal;
  readonly progress: (text: string | number) => void;
  /** Saves up to 4 KiB of JSON for the next attempt. */
  readonly saveCheckpoint: (value: unknown) => void;
}

export interface Middleware {
  /** Runs before each submission, and may change the job. A returned function is called when the submission ends. */
  submit?(job: api.JobSpec): void | ((error?: unknown) => void);
  /** Wraps each attempt. It can throw another error, but can't turn a failure into a success. */
  run?(context: TaskContext, next: () => Promise<unknown>): Promise<unknown>;
}

/** An attempt's final report, with a note for the job's output. The worker turns `decline` into a release. */
export type End = { note?: string } & (
  | { action: "complete"; body: api.Completion }
  | { action: "fail"; body: api.Failure }
  | { action: "release" | "decline"; body: api.Release }
);

export const RELEASE: End = { action: "release", body: {} };

export function failure(type: string, message: string, more: api.Failure = {}): End {
  return { action: "fail", body: { error: { type, message: message.slice(0, TEXT_CHARS_MAX) }, ...more } };
}

export function declined(why: string): End {
  const note = `relais: waiting for another worker, because this one can't take the call: ${why}\n`;
  return { action: "decline", body: {}, note };
}

export function endOfError(error: unknown): End {
  if (error instanceof Postpone) return { action: "release", body: error.fields };

  // Drivers and `Promise.any` often throw an AggregateError with an empty message.
  const { name, message } = Error.isError(error) ? error : { name: "Error", message: "" };
  const more = { retryable: !(error instanceof Fail), ...(error instanceof Delay ? error.fields : {}) };
  const details = inspect(error, { depth: 2 });
  return { ...failure(String(name), String(message || details), more), note: `${details}\n` };
}

export type News = Pick<api.Heartbeat, "progress" | "checkpoint">;
export type Observer = (news: News) => void;

export interface Executable {
  /** Returns nothing if the task's handler is in another program. */
  execution(job: LeasedJob, observer: Observer): Execution | undefined;
}

interface Code {
  handler: Handler<unknown, unknown>;
  schema: Schema | undefined;
  middleware: readonly Middleware[];
}

class InvalidResult extends Fail {
  override name = "InvalidResult";
}

/** One attempt of a job. */
export class Execution {
  readonly #code: Code;
  readonly #job: LeasedJob;
  readonly #observer: Observer;
  /** Created when the handler first reads `signal`. */
  #controller: AbortController | undefined;
  #stopReason: Error | undefined;

  constructor(code: Code, job: LeasedJob, observer: Observer) {
    this.#code = code;
    this.#job = job;
    this.#observer = observer;
  }

  stop(reason: Error): void {
    this.#stopReason ??= reason;
    this.#controller?.abort(this.#stopReason);
  }

  /** Never rejects. */
  async run(): Promise<End> {
    try {
      const { schema, middleware } = this.#code;
      const input = schema ? await validated(schema, inputOf(this.#job)) : inputOf(this.#job);
      const context = this.#context();
      const call = (): Promise<unknown> => this.#call(input, context);

      const result = await (middleware.length > 0 ? throughMiddleware(middleware, context, call) : call());
      return { action: "complete", body: { result } };
    } catch (error) {
      if (error instanceof UnfitCall) return declined(error.message);

      const reason = this.#stopReason;
      const isAbort = reason && (error === reason || (Error.isError(error) && error.cause === reason));
      return isAbort ? RELEASE : endOfError(error);
    }
  }

  async #call(input: unknown, context: TaskContext): Promise<unknown> {
    const { handler } = this.#code;
    const result = await handler(input, context);
    // A handler that watches the signal may have returned early, with its work half done.
    this.#controller?.signal.throwIfAborted();

    try {
      toStorableJson(result, "the result", RESULT_BYTES_MAX);
    } catch (error) {
      throw new InvalidResult(`the handler finished, but ${(error as Error).message}`);
    }
    return result;
  }

  #context(): TaskContext {
    const job = this.#job;
    const signal = (): AbortSignal => {
      this.#controller ??= new AbortController();
      if (this.#stopReason) this.#controller.abort(this.#stopReason);
      return this.#controller.signal;
    };

    return {
      id: job.id,
      task: job.requires.task,
      queue: job.queue,
      attempt: job.attempt,
      retries: job.failures ?? 0,
      maxRetries: (job.retry?.max_attempts ?? 1) - 1,
      fence: job.fence,
      metadata: (job.metadata ?? {}) as Record<string, unknown>,
      secrets: secretsOf(job),
      scheduledAt: job.scheduled_at ? new Date(job.scheduled_at) : undefined,
      checkpoint: job.checkpoint == null ? undefined : JSON.parse(job.checkpoint),
      get signal() {
        return signal();
      },
      progress: (text) => {
        const shown = typeof text === "string" ? text : inspect(text);
        this.#observer({ progress: shown.slice(0, TEXT_CHARS_MAX) });
      },
      saveCheckpoint: (value) => {
        this.#observer({ checkpoint: toStorableJson(value, "the checkpoint", CHECKPOINT_BYTES_MAX) });
      },
    };
  }
}

async function validated(schema: Schema, input: unknown): Promise<unknown> {
  const validation = await schema["~standard"].validate(input);
  if (validation.issues) throw new UnfitCall(describeIssues(validation.issues));
  return validation.value;
}

function toStorableJson(value: unknown, name: string, bytesMax: number): string {
  checkJson(value, name, true);
  const text = JSON.stringify(value ?? null);
  const bytes = Buffer.byteLength(text);
  if (bytes > bytesMax) {
    throw new RangeError(`${name} is ${bytes} bytes, and the limit is ${bytesMax >> 10} KiB; store it elsewhere`);
  }
  return text;
}

async function throughMiddleware(
  middleware: readonly Middleware[],
  context: TaskContext,
  call: () => Promise<unknown>,
): Promise<unknown> {
  let outcome: Promise<unknown> | undefined;
  const enter = (depth: number): Promise<unknown> => {
    const layer = middleware[depth];
    if (!layer) return (outcome ??= call());
    return layer.run ? layer.run(context, () => enter(depth + 1)) : enter(depth + 1);
  };

  try {
    await enter(0);
  } finally {
    // Even if middleware gives up on the handler, the retry must wait for it.
    await outcome?.catch(() => undefined);
  }
  if (!outcome) throw new Fail("the handler didn't run, because middleware never called next()");
  return await outcome;
}
