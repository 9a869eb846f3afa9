// Sends simultaneous submissions in one request. Each job has an idempotency key, so a request is safe to repeat.

import type * as api from "../api.ts";
import { RequestError } from "../errors.ts";
import type { Transport } from "./transport.ts";

const JOBS_MAX = 1000;
const CHARS_MAX = 256 << 10;
/** Later calls wait for a free request, so batches grow with the load. */
const REQUESTS_MAX = 3;
const WARNINGS_MAX = 100;

interface Submission {
  job: string;
  queuedAt: number;
  resolve: (id: string) => void;
  reject: (error: unknown) => void;
}

export class Submissions {
  readonly #transport: Transport;
  readonly #waiting: Submission[] = [];
  readonly #warnings = new Set<string>();
  #requests = 0;
  #isScheduled = false;

  constructor(transport: Transport) {
    this.#transport = transport;
  }

  /** Resolves with the job's id once the cluster has stored it. */
  add(job: string): Promise<string> {
    this.#schedule();
    return new Promise((resolve, reject) => this.#waiting.push({ job, queuedAt: performance.now(), resolve, reject }));
  }

  #schedule(): void {
    if (this.#isScheduled) return;
    this.#isScheduled = true;
    setImmediate(() => this.#flush());
  }

  #flush(): void {
    this.#isScheduled = false;
    while (this.#waiting.length > 0 && this.#requests < REQUESTS_MAX) {
      this.#requests++;
      void this.#send(this.#takeBatch()).finally(() => {
        this.#requests--;
        if (this.#waiting.length > 0) this.#schedule();
      });
    }
  }

  #takeBatch(): Submission[] {
    let chars = 0;
    const end = this.#waiting.findIndex(({ job }, index) => {
      chars += job.length;
      return index === JOBS_MAX || (index > 0 && chars > CHARS_MAX);
    });
    return this.#waiting.splice(0, end < 0 ? Infinity : end);
  }

  async #send(batch: Submission[]): Promise<void> {
    const request = { body: `[${batch.map(({ job }) => job).join(",")}]`, queuedAt: batch[0]!.queuedAt };
    try {
      const { results } = await this.#transport.send<api.BatchResults>("POST", "jobs:batch", request);
      batch.forEach((submission, index) => this.#settle(submission, results[index]!));
    } catch (error) {
      // A proxy's size limit, or one bad job, mustn't fail the other calls.
      const maySucceedInParts = error instanceof RequestError && [400, 413].includes(error.status) && batch.length > 1;
      if (!maySucceedInParts) return batch.forEach(({ reject }) => reject(error));

      const middle = batch.length >> 1;
      await this.#send(batch.slice(0, middle));
      await this.#send(batch.slice(middle));
    }
  }

  #settle({ resolve, reject }: Submission, result: api.BatchResult): void {
    if (result.problem) return reject(new RequestError(result.status, result.problem));

    for (const { pointer, detail } of result.warnings ?? []) {
      const warning = `${pointer} ${detail}`;
      if (this.#warnings.has(warning) || this.#warnings.size === WARNINGS_MAX) continue;
      this.#warnings.add(warning);
      process.emitWarning(warning, "RelaisWarning");
    }
    resolve(result.id!);
  }
}
