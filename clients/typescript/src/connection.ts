// What a client shares with its tasks: the settings, the middleware and the way to the cluster.

import { randomUUID } from "node:crypto";
import type * as api from "./api.ts";
import { findSettings } from "./cluster/settings.ts";
import { Submissions } from "./cluster/submissions.ts";
import { Transport } from "./cluster/transport.ts";
import { milliseconds, type Duration } from "./duration.ts";
import { RequestError } from "./errors.ts";
import type { Executable, Middleware } from "./execution.ts";
import { ClusterJob, type Job } from "./job.ts";
import { parts } from "./options.ts";
import type { OutboxWriter } from "./outbox.ts";

export const DEFAULT_NAMESPACE = "default";

export interface RelaisOptions {
  /** One or more nodes. The default is RELAIS_ADDR, or the context saved by `relais login`. */
  addr?: string | readonly string[];
  /** The default is RELAIS_TOKEN, or the saved context's token. */
  token?: string;
  /** The CA certificate in PEM format, if this machine doesn't trust it already. */
  ca?: string | Uint8Array;
  /** Keeps this application's tasks apart from other applications and environments. The default is RELAIS_NAMESPACE. */
  namespace?: string;
  /** How long to retry a request while no node responds. The default is 10s. */
  retryFor?: Duration;
  /** The default is `relais_outbox`. */
  outboxTable?: string;
}

/** The code behind a job, for tests that run it inline. */
export interface Callees {
  task?: Executable;
  onFailure?: Executable;
}

interface InlineRunner {
  submit(job: api.JobSpec, callees: Callees): Promise<Job>;
  addToOutbox(job: api.JobSpec, callees: Callees): void;
}

/** Set by `relais-jobs/testing`, for all clients in this process. */
export const testing: { node?: object; inline?: InlineRunner } = {};

export class Connection {
  readonly middleware: Middleware[] = [];
  readonly stopHooks: (() => unknown)[] = [];
  readonly options: RelaisOptions;
  readonly #retryForMs: number;
  #namespace: string | undefined;
  #cluster: { transport: Transport; submissions: Submissions; testNode: object | undefined } | undefined;

  constructor(options: RelaisOptions) {
    this.options = parts("the options", options, ["addr", "token", "ca", "namespace", "retryFor", "outboxTable"]);
    this.#retryForMs = milliseconds(options.retryFor ?? "10s", "retryFor");
  }

  // The environment is read on first use, because imports run before the application has loaded its .env file.
  get namespace(): string {
    return (this.#namespace ??= this.options.namespace || process.env.RELAIS_NAMESPACE?.trim() || DEFAULT_NAMESPACE);
  }

  get transport(): Transport {
    return this.#connect().transport;
  }

  #connect(): { transport: Transport; submissions: Submissions } {
    if (!this.#cluster || this.#cluster.testNode !== testing.node) {
      const transport = new Transport(findSettings(this.options), { retryForMs: this.#retryForMs });
      this.#cluster = { transport, submissions: new Submissions(transport), testNode: testing.node };
    }
    return this.#cluster;
  }

  submit(job: api.JobSpec, callees: Callees = {}): Promise<Job> {
    return this.#throughMiddleware(job, () => testing.inline?.submit(job, callees) ?? this.#store(job));
  }

  addToOutbox(job: api.JobSpec, callees: Callees, writer: OutboxWriter): Promise<void> {
    return this.#throughMiddleware(job, () => {
      if (testing.inline) return Promise.resolve(testing.inline.addToOutbox(job, callees));
      return writer.insert({ id: job.idempotency_key!, job: JSON.stringify(job) });
    });
  }

  #throughMiddleware<T>(job: api.JobSpec, send: () => Promise<T>): Promise<T> {
    job.idempotency_key ??= randomUUID();
    if (job.kind === "external" && this.namespace !== DEFAULT_NAMESPACE) {
      job.namespace ??= this.namespace;
    }
    if (this.middleware.length === 0) return send();

    // Middleware may change the job, whose nested objects are shared with the task's other calls.
    Object.assign(job, JSON.parse(JSON.stringify(job)));
    const callbacks = this.middleware.map((middleware) => middleware.submit?.(job)).reverse();
    const finish = (error?: unknown): void => callbacks.forEach((callback) => callback?.(error));
    const fail = (error: unknown): never => {
      finish(error);
      throw error;
    };

    try {
      return send().then((sent) => {
        finish();
        return sent;
      }, fail);
    } catch (error) {
      return fail(error);
    }
  }

  async #store(job: api.JobSpec): Promise<Job> {
    const { transport, submissions } = this.#connect();
    try {
      return new ClusterJob(transport, await submissions.add(JSON.stringify(job)));
    } catch (error) {
      const original = this.middleware.length > 0 ? await holderOfKey(transport, error) : undefined;
      if (!original) throw error;

      // A new trace id mustn't turn a repeated call into a conflict. The cluster still compares all other fields.
      const repeated = JSON.stringify({ ...job, metadata: original.metadata ?? undefined });
      return new ClusterJob(transport, await submissions.add(repeated));
    }
  }
}

async function holderOfKey(transport: Transport, error: unknown): Promise<api.Job | undefined> {
  if (!(error instanceof RequestError) || !error.problem?.type.endsWith("key-reused")) return undefined;

  const id = /[0-9a-f]{8}-[0-9a-f-]{27}/.exec(error.problem.detail)?.[0];
  // If the token can't read the job, the caller gets the original error.
  return id ? transport.send<api.Job>("GET", `jobs/${id}`).catch(() => undefined) : undefined;
}
