// Runs an application's tasks.
//
//     cluster ◄─► feed ◄─► pool ◄─► task process: the application's handlers, and a watchdog thread
//
// This process never imports the application, so no handler can delay its heartbeats.

import { now } from "./clock.ts";
import { Feed, type FeedOptions } from "./feed.ts";
import { log } from "./log.ts";
import { notifyDraining, notifyReady } from "./notify.ts";
import { Pool, type PoolOptions } from "./pool.ts";

const TICK_MS = 100;

export interface WorkerOptions extends FeedOptions, PoolOptions {
  shutdownTimeoutMs: number;
}

export class Worker {
  readonly #options: WorkerOptions;
  readonly #pool: Pool;
  readonly #stopped = Promise.withResolvers<void>();
  #feed: Feed | undefined;
  #isReady = false;
  #abortAt = Infinity;

  constructor(options: WorkerOptions) {
    this.#options = options;
    this.#pool = new Pool(options, () => this.#step());
  }

  /** Resolves after `shutDown`, or rejects after a fatal error. In both cases, the running handlers finish first. */
  async run(): Promise<void> {
    using _ticks = setInterval(() => this.#tick(), TICK_MS);
    this.#tick();
    await this.#stopped.promise;

    const error = this.#pool.error ?? this.#feed?.error;
    if (error) throw error;
  }

  /** The first call lets the running handlers finish, and a second one aborts them. */
  shutDown(): void {
    if (this.#pool.isDraining) this.#abortAt = 0;
    this.#drain();
  }

  #drain(): void {
    if (this.#pool.isDraining) return;

    if (this.#isReady) log("INFO", "waiting for the running jobs to finish before exiting");
    this.#pool.isDraining = true;
    this.#abortAt = now() + this.#options.shutdownTimeoutMs;
    notifyDraining();
  }

  #step(): void {
    const { manifest } = this.#pool;
    if (manifest) this.#feed ??= new Feed(this.#options, manifest, this.#pool, () => this.#step());
    this.#feed?.step(now());
  }

  #tick(): void {
    const time = now();
    const pool = this.#pool;
    const feed = this.#feed;
    if (pool.error ?? feed?.error) this.#drain();
    if (time >= this.#abortAt) pool.stopAll("the worker is shutting down");

    pool.tick(time);
    if (feed) pool.processes.forEach((process) => process.shareNodes(feed.transport.nodes));
    if (!this.#isReady && !pool.isDraining && pool.isReady && feed?.isAccepted) this.#announce();

    if (pool.isDraining && pool.processes.size === 0 && (feed?.isIdle(time) ?? true)) this.#stopped.resolve();
    else this.#step();
  }

  #announce(): void {
    const { name, concurrency, processes, queues: chosenQueues } = this.#options;
    const { tasks, queues, namespace } = this.#pool.manifest!;
    const consumed = chosenQueues.length > 0 ? chosenQueues : queues;
    log("INFO", `consuming these queues in the namespace ${namespace}: ${consumed.join(", ")}`);
    log("INFO", `${name} is ready to run up to ${concurrency * processes} jobs at a time: ${tasks.join(", ")}`);

    this.#isReady = true;
    notifyReady();
    const [first] = this.#pool.processes;
    first?.send({ type: "checkSchedules" });
  }
}
