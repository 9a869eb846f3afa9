import { channel } from "node:diagnostics_channel";
import type * as api from "./api.ts";
import { DEFAULT_NAMESPACE, type Callees, type Connection } from "./connection.ts";
import { Execution, type Executable, type Handler, type Observer } from "./execution.ts";
import { ClusterJob, type Job } from "./job.ts";
import { checkJson } from "./json.ts";
import { FOLLOW_UP, withOptions, type FailureHandler, type SubmitOptions, type TaskOptions } from "./options.ts";
import { outboxWriter, type Transaction } from "./outbox.ts";
import { toArguments, type Arguments, type LeasedJob } from "./payload.ts";
import { describeIssues, type Schema, type Validation } from "./schema.ts";

/** A task that jobs can be submitted to. */
export interface Task<Input = void, Result = unknown> {
  readonly name: string;
  /** Adds the job to the outbox. It gets an id only after the transaction commits. */
  submit(input: Input, options: SubmitOptions<Input> & { transaction: Transaction }): Promise<void>;
  /** Resolves as soon as the cluster has stored the job. */
  submit(input: Input, options?: Omit<SubmitOptions<Input>, "transaction">): Promise<Job<Result>>;
  /** Returns the job of this task that holds a `unique` key. */
  find(unique: string): Promise<Job<Result> | undefined>;
  readonly [FOLLOW_UP]: (failed: api.JobSpec, input?: Input) => api.JobSpec;
}

export type DefinitionOptions = TaskOptions & { schema?: Schema; spread?: boolean };

/** Announces each task that has a handler. Only the `relais-jobs` command listens, so applications keep no registry. */
export const definitions = channel("relais-jobs:task");

const PER_CALL_OPTIONS = ["key", "runAt", "expiresAt", "dependsOn", "transaction"];

export class Definition implements Executable {
  readonly name: string;
  readonly connection: Connection;
  readonly schedule: TaskOptions["schedule"];
  readonly schema: Schema | undefined;
  readonly handler: Handler<unknown, unknown> | undefined;
  readonly #spread: boolean;
  readonly #onFailure: FailureHandler<unknown> | undefined;
  readonly #template: api.JobSpec;

  constructor(connection: Connection, name: string, options: DefinitionOptions, handler?: Handler<unknown, unknown>) {
    if (typeof name !== "string" || name === "") throw new TypeError("a task's first argument must be its name");
    const misplaced = PER_CALL_OPTIONS.find((option) => option in options);
    if (misplaced) throw new TypeError(`${misplaced} would apply to all jobs of ${name}; pass it to submit instead`);

    const { schedule, schema, spread = false, onFailure, ...jobOptions } = options;
    if (schema && !schema["~standard"]) throw new TypeError("schema must be a Standard Schema, such as one from Zod");

    this.name = name;
    this.connection = connection;
    this.schedule = schedule;
    this.schema = schema;
    this.handler = handler;
    this.#spread = spread;
    this.#onFailure = onFailure;
    this.#template = withOptions({ kind: "external", name, requires: { task: name }, payload: {} }, jobOptions);
    if (handler) definitions.publish(this);
  }

  get queue(): string {
    return this.#template.queue ?? "default";
  }

  // An arrow function, so that `submit` can be passed around.
  readonly submit = (input: unknown, options?: SubmitOptions): Promise<Job | void> => {
    if (options === undefined || !("transaction" in Object(options))) return this.#submitNow(input, options);

    // Errors are thrown here instead of rejecting, because a synchronous transaction would commit without its job.
    const { transaction, ...jobOptions } = options;
    const writer = outboxWriter(transaction!, this.connection.options.outboxTable ?? "relais_outbox");
    const write = (valid: api.JobSpec): Promise<void> =>
      this.connection.addToOutbox(valid, this.#callees(options), writer);
    const job = this.toJob(input, jobOptions);
    if (!(job instanceof Promise)) return write(job);
    if (!writer.isSynchronous) return job.then(write);

    job.catch(() => undefined);
    throw new TypeError(`${this.name} has an asynchronous schema, which can't be used in a SQLite transaction`);
  };

  async #submitNow(input: unknown, options: SubmitOptions | undefined): Promise<Job> {
    const job = this.toJob(input, options);
    return await this.connection.submit(job instanceof Promise ? await job : job, this.#callees(options));
  }

  #callees(options: SubmitOptions | undefined): Callees {
    return { task: this, onFailure: (options?.onFailure ?? this.#onFailure) as Definition | undefined };
  }

  /** Validates a call. Returns a promise only if the task's schema is asynchronous. */
  toJob(input: unknown, options?: SubmitOptions): api.JobSpec | Promise<api.JobSpec> {
    checkJson(input, "input", this.schema !== undefined);
    if (!this.schema) return this.#build(input, options);

    // The worker validates what arrives, so a Date is checked as the string that it becomes.
    const sent: unknown = input === undefined ? input : JSON.parse(JSON.stringify(input));
    const build = ({ issues }: Validation<unknown>): api.JobSpec => {
      if (issues) throw new TypeError(`invalid call of ${this.name}: ${describeIssues(issues)}`, { cause: issues });
      return this.#build(sent, options);
    };
    const validation = this.schema["~standard"].validate(sent);
    return "then" in validation ? Promise.resolve(validation).then(build) : build(validation);
  }

  #build(input: unknown, options: SubmitOptions = {}): api.JobSpec {
    const { onFailure = this.#onFailure, ...jobOptions } = options;
    const job = withOptions(this.#withPayload(toArguments(input, this.#spread)), jobOptions);
    if (!onFailure) return job;

    if (!onFailure[FOLLOW_UP]) throw new TypeError("onFailure must be a task; define it with relais.task");
    return { ...job, on_complete: onFailure[FOLLOW_UP](job) };
  }

  #withPayload(payload: Record<string, unknown>): api.JobSpec {
    const { namespace } = this.connection;
    return { namespace: namespace === DEFAULT_NAMESPACE ? undefined : namespace, ...this.#template, payload };
  }

  readonly [FOLLOW_UP] = (failed: api.JobSpec): api.JobSpec => {
    if (this.#onFailure) throw new TypeError(`${this.name} handles failures, so it can't have an onFailure itself`);

    const { args = [], kwargs = {} } = failed.payload as Arguments;
    return { ...this.#withPayload({ failure: { task: failed.name, args, kwargs } }), only_on_failure: true };
  };

  async find(unique: string): Promise<Job | undefined> {
    const { namespace, transport } = this.connection;
    const query = new URLSearchParams({ unique_key: unique, task: this.name, namespace, fields: "state" });
    const [found] = (await transport.send<api.JobFieldsPage>("GET", `jobs?${query}`)).jobs;
    return found && new ClusterJob(transport, found.id as string);
  }

  execution(job: LeasedJob, observer: Observer): Execution | undefined {
    const { handler, schema, connection } = this;
    return handler && new Execution({ handler, schema, middleware: connection.middleware }, job, observer);
  }
}
