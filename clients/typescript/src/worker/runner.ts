// The main program of a task process: imports the application, and runs the jobs that the worker sends.

import { AsyncLocalStorage } from "node:async_hooks";
import type { ChildProcess } from "node:child_process";
import { subscribe } from "node:diagnostics_channel";
import { Socket } from "node:net";
import { extname } from "node:path";
import { inspect } from "node:util";
import { Worker } from "node:worker_threads";
import { loadApplication, type Application } from "../application.ts";
import { RelaisError } from "../errors.ts";
import { declined, endOfError, type End, type Execution, type News } from "../execution.ts";
import { missingSchedules } from "../schedules.ts";
import { captureOutput, type Sink } from "./capture.ts";
import { Channel, CHANNEL_FD, type FromProcess, type Order, type ToProcess } from "./channel.ts";
import { now } from "./clock.ts";
import { log } from "./log.ts";
import { waitForSubprocesses } from "./subprocesses.ts";

const ALIVE_EVERY_MS = 250;
/** After starting handlers for this long, the process reads its messages, which may stop the jobs that still wait. */
const START_SLICE_MS = 10;

interface Running {
  lease: string;
  jobId: string;
  execution: Execution;
  sink: Sink;
  children: ChildProcess[];
  isStopped: boolean;
}

class Runner {
  readonly #app: Application;
  readonly #channel = new Channel<FromProcess, ToProcess>(new Socket({ fd: CHANNEL_FD }), (messages) => {
    for (const message of messages) this.#receive(message);
    this.#startWaiting();
  });
  readonly #waiting = new Map<string, Order>();
  readonly #running = new Map<string, Running>();
  readonly #finished: { lease: string; end: End }[] = [];
  readonly #storage = new AsyncLocalStorage<Running>();

  constructor(app: Application) {
    this.#app = app;
  }

  start(): void {
    captureOutput(() => this.#current()?.sink);
    subscribe("child_process", (event) => this.#current()?.children.push((event as { process: ChildProcess }).process));
    // Unhandled rejections arrive here too. By default, they would end the process with all its other jobs.
    process.on("uncaughtException", (error) => this.#reportUncaught(error));
    process.on("exit", () => this.#channel.flush());
    setInterval(() => this.#channel.send({ type: "alive" }), ALIVE_EVERY_MS);

    const { tasks, connections, version } = this.#app;
    const { namespace, transport } = connections[0];
    const queues = [...new Set(tasks.values().map((task) => task.queue))];
    const manifest = { tasks: [...tasks.keys()], queues, namespace, version, settings: transport.settings };
    this.#channel.send({ type: "ready", manifest });
  }

  /** Timers and connections that a handler leaves behind keep its context, but no longer belong to its job. */
  #current(): Running | undefined {
    const running = this.#storage.getStore();
    return running && this.#running.get(running.lease);
  }

  #receive(message: ToProcess): void {
    switch (message.type) {
      case "run":
        this.#waiting.set(message.lease, message);
        return;
      case "stop":
        return this.#stop(message.lease, new DOMException(message.reason, message.name));
      case "nodes":
        return this.#app.connections.forEach(({ transport }) => transport.addNodes(message.nodes));
      case "checkSchedules":
        return void this.#checkSchedules();
      case "exit":
        return void this.#exit();
    }
  }

  #startWaiting(): void {
    const yieldAt = now() + START_SLICE_MS;
    for (const order of this.#waiting.values()) {
      if (now() > yieldAt) return void setImmediate(() => this.#startWaiting());
      this.#channel.flush();
      if (!this.#channel.isDrained) return void setTimeout(() => this.#startWaiting());

      // The worker takes back a job that isn't announced in time. So announce it first, and only then read the clock.
      this.#waiting.delete(order.lease);
      this.#sendNow({ type: "starting", lease: order.lease });
      if (this.#channel.isDrained && now() <= order.startBy) this.#run(order);
      else this.#sendNow({ type: "returned", lease: order.lease });
    }
  }

  #run({ lease, job }: Order): void {
    const observer = (news: News): void => this.#sendNow({ type: "news", lease, news });
    const execution = this.#app.tasks.get(job.requires.task)?.execution(job, observer);
    if (!execution) return this.#finish(lease, declined("the task no longer exists in the code on disk"));

    const sink: Sink = (stream, text) => this.#sendNow({ type: "output", lease, stream, text });
    const running: Running = { lease, jobId: job.id, execution, sink, children: [], isStopped: false };
    this.#running.set(lease, running);

    void this.#storage
      .run(running, () => execution.run())
      .then(async (end) => {
        const mayBeRetried = running.isStopped && end.action !== "complete";
        if (mayBeRetried && running.children.length > 0) await waitForSubprocesses(running.children);
        this.#finish(lease, end);
      });
  }

  /** Waits for the end of the tick, when Node.js reports the rejections that the handler forgot to await. */
  #finish(lease: string, end: End): void {
    if (this.#finished.push({ lease, end }) > 1) return;

    setImmediate(() => {
      for (const finished of this.#finished.splice(0)) {
        this.#running.delete(finished.lease);
        this.#channel.send({ type: "end", ...finished });
      }
    });
  }

  /** The handler may block the event loop next, so this message can't wait for the end of the tick. */
  #sendNow(message: FromProcess): void {
    this.#channel.send(message);
    this.#channel.flush();
  }

  #stop(lease: string, reason: Error): void {
    if (this.#waiting.delete(lease)) this.#channel.send({ type: "returned", lease });

    const running = this.#running.get(lease);
    if (!running) return;
    running.isStopped = true;
    this.#storage.run(running, () => running.execution.stop(reason));
  }

  #reportUncaught(error: unknown): void {
    const running = this.#current();
    const endedJob = this.#storage.getStore()?.jobId;
    const origin = endedJob ? `after job ${endedJob} finished; does its handler await everything?` : "outside any job:";
    if (!running) log("ERROR", `uncaught error ${origin} ${inspect(error)}`);
    this.#sendNow({ type: "uncaught", lease: running?.lease, end: endOfError(error) });
  }

  async #checkSchedules(): Promise<void> {
    try {
      const missing = await missingSchedules(this.#app);
      const advice = "to create them, run `relais-jobs apply`";
      if (missing.length > 0) log("WARNING", `these schedules don't exist yet: ${missing.join(", ")}; ${advice}`);
    } catch (error) {
      log("WARNING", (error as Error).message);
    }
  }

  async #exit(): Promise<void> {
    for (const hook of this.#app.connections.flatMap((connection) => connection.stopHooks)) {
      try {
        await hook();
      } catch (error) {
        log("ERROR", `an onWorkerStop hook failed: ${inspect(error)}`);
      }
    }
    process.exit(0);
  }
}

// The watchdog mustn't inherit the application's loaders and preloaded modules.
new Worker(new URL(`watchdog${extname(import.meta.url)}`, import.meta.url), { env: {}, execArgv: [] }).unref();
// Service managers may signal every process, but only the worker decides when tasks stop.
for (const signal of ["SIGTERM", "SIGINT"]) process.on(signal, () => undefined);

try {
  new Runner(await loadApplication(process.argv[2]!)).start();
} catch (error) {
  console.error(error instanceof RelaisError ? error.message : error);
  process.exit(1);
}
