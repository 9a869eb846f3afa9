import type * as api from "./api.ts";
import { waitForEnd, hasEnded } from "./cluster/results.ts";
import type { Transport } from "./cluster/transport.ts";
import { apiDuration, apiTime, milliseconds, type Duration, type Time } from "./duration.ts";
import { JobFailedError, RequestError } from "./errors.ts";

/** A submitted job. */
export interface Job<Result = unknown> {
  readonly id: string;
  /** Waits for the job to finish. Rejects with `JobFailedError` if it didn't succeed. Giving up doesn't cancel it. */
  result(options?: { timeout?: Duration; signal?: AbortSignal }): Promise<Result>;
  /** Fetches the job's current state, progress and attempts. */
  info(): Promise<api.Job>;
  /** Fetches what the latest attempt has printed so far. */
  output(): Promise<string>;
  /** Requests cancellation. Does nothing if the job has finished. */
  cancel(): Promise<void>;
  /** Changes the start time of a waiting job. */
  reschedule(start: { delay: Duration } | { runAt: Time }): Promise<void>;
}

export class ClusterJob<Result> implements Job<Result> {
  readonly id: string;
  readonly #transport: Transport;

  constructor(transport: Transport, id: string) {
    this.id = id;
    this.#transport = transport;
  }

  get #path(): string {
    return `jobs/${encodeURIComponent(this.id)}`;
  }

  async result({ timeout, signal }: { timeout?: Duration; signal?: AbortSignal } = {}): Promise<Result> {
    const limitMs = timeout === undefined ? Infinity : milliseconds(timeout, "timeout");
    const job = await waitForEnd(this.#transport, this.#path, limitMs, signal);
    if (job.state === "succeeded") return job.result as Result;

    if (!hasEnded(job)) {
      const { why } = await this.#transport.send<api.Explanation>("GET", `${this.#path}/explain`, { signal });
      throw new DOMException(`job ${this.id} is still ${job.state}: ${why}`, "TimeoutError");
    }
    const output = job.attempts.at(-1)?.output_tail ?? "";
    throw new JobFailedError(this.id, job.state, job.error?.message ?? "reason unknown", output);
  }

  info(): Promise<api.Job> {
    return this.#transport.send("GET", this.#path);
  }

  output(): Promise<string> {
    return this.#transport.send("GET", `${this.#path}/logs`);
  }

  async cancel(): Promise<void> {
    try {
      await this.#transport.send("POST", `${this.#path}:cancel`, { body: "{}" });
    } catch (error) {
      const isTooLate = error instanceof RequestError && error.status === 409 && hasEnded(await this.info());
      if (!isTooLate) throw error;
    }
  }

  async reschedule({ delay, runAt }: { delay?: Duration; runAt?: Time }): Promise<void> {
    if ((delay === undefined) === (runAt === undefined)) throw new TypeError("pass either delay or runAt");

    const body = JSON.stringify({ delay: apiDuration(delay, "delay"), run_at: apiTime(runAt, "runAt") });
    await this.#transport.send("PATCH", this.#path, { body });
  }
}
