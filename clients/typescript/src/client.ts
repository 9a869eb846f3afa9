import type { JobSpec } from "./api.ts";
import { Connection, type RelaisOptions } from "./connection.ts";
import type { Handler, Middleware } from "./execution.ts";
import { ClusterJob, type Job } from "./job.ts";
import type { Sendable, Serialized } from "./json.ts";
import type { JobOptions, TaskOptions } from "./options.ts";
import type { Schema } from "./schema.ts";
import { Definition, type DefinitionOptions, type Task } from "./task.ts";

/** A client for a Relais cluster. It connects on first use, and doesn't need to be closed. */
export class Relais {
  readonly #connection: Connection;

  constructor(options: RelaisOptions = {}) {
    this.#connection = new Connection(options);
  }

  /** Defines a task whose input is validated, both when it is submitted and before it runs. */
  task<Input, Parsed, Result>(
    name: string,
    options: TaskOptions<NoInfer<Input>> & { schema: Schema<Input, Parsed> },
    handler: Handler<Parsed, Result>,
  ): Task<Input, Serialized<Result>>;
  /** Defines a task. Its handler runs in a worker, which you start with `relais-jobs worker`. */
  task<Input = void, Result = void>(
    name: string,
    options: TaskOptions<NoInfer<Input>>,
    handler: Handler<Input, Result>,
  ): Task<Sendable<Input>, Serialized<Result>>;
  task<Input = void, Result = void>(
    name: string,
    handler: Handler<Input, Result>,
  ): Task<Sendable<Input>, Serialized<Result>>;
  task(name: string, ...rest: unknown[]): unknown {
    const [options, handler] = typeof rest[0] === "function" ? [{}, rest[0]] : rest;
    if (typeof handler !== "function" || rest.at(-1) !== handler) {
      throw new TypeError(
        "a task's last argument must be its handler; for a task defined elsewhere, use relais.remote",
      );
    }
    return new Definition(this.#connection, name, options as DefinitionOptions, handler as Handler<unknown, unknown>);
  }

  /**
   * Declares a task whose handler is in another program. For a Python task with several parameters, set `spread`, and
   * pass an array of arguments or an object of keyword arguments.
   */
  remote<Input = void, Result = unknown>(
    name: string,
    options: JobOptions<NoInfer<Input>> & { schema?: Schema<Input, unknown>; spread?: boolean } = {},
  ): Task<Input, Result> {
    return new Definition(this.#connection, name, options as DefinitionOptions) as Task<Input, Result>;
  }

  /** Submits any kind of job, in the format of the HTTP API. */
  async submit(job: JobSpec): Promise<Job> {
    return await this.#connection.submit({ ...job });
  }

  /** Returns a handle for an existing job, without contacting the cluster. */
  job<Result = unknown>(id: string): Job<Result> {
    return new ClusterJob(this.#connection.transport, id);
  }

  /** Adds middleware. The first middleware that you add is the outermost. */
  use(middleware: Middleware): this {
    if (!middleware.submit && !middleware.run) throw new TypeError("middleware must have a submit or run method");
    this.#connection.middleware.push(middleware);
    return this;
  }

  /** Registers a function that runs before a worker's task process exits. The last one registered runs first. */
  onWorkerStop(hook: () => unknown): void {
    this.#connection.stopHooks.unshift(hook);
  }
}
