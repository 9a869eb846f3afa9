// Runs attempts in task processes, and replaces a process when one of its handlers misbehaves.
//
// JavaScript can't interrupt a single handler, so one that ignores its signal is only stopped by killing its process.
// The pool first retires that process, and lets its other handlers finish. Meanwhile, the culprit keeps its lease, which
// holds back its retry.

import { RelaisError } from "../errors.ts";
import { failure, RELEASE, type End } from "../execution.ts";
import { PROCESS_DIED, type Attempt } from "./attempt.ts";
import type { FromProcess, Manifest } from "./channel.ts";
import { now } from "./clock.ts";
import { log } from "./log.ts";
import { TaskProcess, type Listener } from "./process.ts";

/**
 * A blocked event loop can't show whether the stopped handler or a healthy one is blocking it. The process is killed only
 * after this many grace periods, which is five minutes by default.
 */
const BLOCKED_GRACE_PERIODS = 60;
/** Limits the memory that retired processes hold, as a multiple of the regular number of processes. */
const GENERATIONS_MAX = 4;
/** Each crash leaves the culprit with a sixth of its neighbours. Of 100 jobs, it is alone on its third rerun. */
const QUARANTINES_MAX = 6;
const FAILED_STARTS_MAX = 3;
const RESTART_PAUSE_MS = 1000;
const LEASE_ENDED = "the job's lease couldn't be renewed";

export interface PoolOptions {
  file: string;
  processes: number;
  /** How many handlers each process runs at once. */
  concurrency: number;
  graceMs: number;
}

export class Pool implements Listener {
  readonly processes = new Set<TaskProcess>();
  manifest: Manifest | undefined;
  error: Error | undefined;
  isDraining = false;

  readonly #options: PoolOptions;
  readonly #onChange: () => void;
  #failedStarts = 0;
  #startAt = 0;
  #lastTickAt = 0;

  constructor(options: PoolOptions, onChange: () => void) {
    this.#options = options;
    this.#onChange = onChange;
  }

  get #regular(): TaskProcess[] {
    return [...this.processes].filter((process) => process.crashes === 0);
  }

  get isReady(): boolean {
    return this.#regular.filter((process) => process.isReady).length >= this.#options.processes;
  }

  get capacity(): number {
    return this.#options.concurrency * this.#options.processes;
  }

  /** Returns how many more jobs could start now. */
  room(time: number): number {
    const { concurrency } = this.#options;
    let unused = this.capacity;
    let available = 0;
    for (const process of this.processes) {
      unused -= process.attempts.size;
      if (process.crashes === 0 && process.isAvailable(time)) available += concurrency - process.attempts.size;
    }
    return this.isDraining ? 0 : Math.min(unused, available);
  }

  start(attempt: Attempt, time: number): void {
    const process = this.room(time) > 0 && time < attempt.giveUpAt ? this.#chooseFor(attempt, time) : undefined;
    if (!process) return attempt.finish(RELEASE);

    process.attempts.set(attempt.id, attempt);
    if (process.isReady) process.start(attempt, time);
  }

  #chooseFor({ crashes }: Attempt, time: number): TaskProcess | undefined {
    let best: TaskProcess | undefined;
    let candidates = 0;
    for (const process of this.processes) {
      if (process.crashes !== crashes || (crashes > 0 ? process.isRetired : !process.isAvailable(time))) continue;
      candidates++;
      if (!best || process.attempts.size < best.attempts.size) best = process;
    }
    return crashes > 0 && candidates < QUARANTINES_MAX ? this.#spawn(crashes) : best;
  }

  #spawn(crashes: number): TaskProcess {
    const process = new TaskProcess(this.#options.file, crashes, this);
    this.processes.add(process);
    return process;
  }

  /** Aborts the handler's signal. Unless the handler succeeds anyway, the attempt ends with `end`. */
  stop(attempt: Attempt, reason: string, end: End, name = "AbortError"): void {
    const process = this.processes.values().find(({ attempts }) => attempts.has(attempt.id));
    if (!process || attempt.stop) return;
    if (!process.isReady) return this.#finish(process, attempt, RELEASE);

    attempt.stop = { end, overdueAt: now() + this.#options.graceMs };
    attempt.output.write("stderr", `relais: stopping the handler, because ${reason}\n`);
    process.send({ type: "stop", lease: attempt.id, name, reason });
  }

  stopAll(reason: string): void {
    const attempts = [...this.processes].flatMap((process) => [...process.attempts.values()]);
    for (const attempt of attempts) this.stop(attempt, reason, attempt.interruption(reason));
  }

  tick(time: number): void {
    for (const process of this.processes) {
      for (const attempt of process.attempts.values()) {
        // All messages from before the previous tick have been read, so such a job can no longer start.
        if (!attempt.hasStarted && this.#lastTickAt > attempt.startBy) this.#finish(process, attempt, RELEASE);
        else this.#checkDeadlines(attempt, time);
      }
      this.#supervise(process, time);
    }
    this.#lastTickAt = time;
    if (this.isDraining || time < this.#startAt) return;

    const regular = this.#regular;
    const missing = this.#options.processes - regular.filter((process) => !process.isRetired).length;
    const allowed = this.#options.processes * GENERATIONS_MAX - regular.length;
    for (let count = Math.min(missing, allowed); count > 0; count--) this.#spawn(0);
  }

  #checkDeadlines(attempt: Attempt, time: number): void {
    if (time >= attempt.startedAt + attempt.timeoutMs) {
      // The cluster records any retryable failure after the deadline as a timeout.
      const reason = "the job reached its timeout";
      this.stop(attempt, reason, failure("TimeoutError", reason), "TimeoutError");
    } else if (time >= attempt.giveUpAt) {
      this.stop(attempt, LEASE_ENDED, attempt.interruption(LEASE_ENDED));
    }
  }

  #supervise(process: TaskProcess, time: number): void {
    const attempts = [...process.attempts.values()];
    const killAt = attempts.reduce((earliest, attempt) => Math.min(earliest, attempt.killAt), Infinity);
    process.setWatchdog(killAt);
    if (time >= Math.min(killAt, process.exitBy)) return process.kill();

    const isNeeded = !process.isRetired && !this.isDraining && process.crashes === 0;
    if (attempts.length === 0 && !isNeeded) return process.exit();

    const overdue = attempts.filter(({ stop }) => stop && time >= stop.overdueAt);
    if (overdue.length === 0) return;
    if (!process.isRetired) log("WARNING", `${overdue[0]} hasn't stopped in time, so its process will be replaced`);
    process.isRetired = true;

    const overdueSince = Math.min(...overdue.map(({ stop }) => stop!.overdueAt));
    const isBlocked = time - Math.max(process.aliveAt, overdueSince) > BLOCKED_GRACE_PERIODS * this.#options.graceMs;
    if (overdue.length === attempts.length || isBlocked) process.kill();
  }

  onMessages(process: TaskProcess, messages: FromProcess[]): void {
    for (const message of messages) {
      if (message.type === "alive") process.aliveAt = now();
      else if (message.type === "ready") this.#onReady(process, message.manifest);
      else if (message.type === "uncaught") this.#onUncaught(process, message.lease, message.end);
      else this.#onAttemptMessage(process, message);
    }
    this.#onChange();
  }

  #onReady(process: TaskProcess, manifest: Manifest): void {
    this.manifest ??= manifest;
    this.#failedStarts = 0;
    process.isReady = true;
    process.aliveAt = now();
    for (const attempt of process.attempts.values()) process.start(attempt, process.aliveAt);
  }

  /** The process may be in an inconsistent state now, so it gets no more jobs. */
  #onUncaught(process: TaskProcess, lease: string | undefined, end: End): void {
    if (!process.isRetired) log("WARNING", "replacing a task process after an uncaught error");
    process.isRetired = true;

    const attempt = process.attempts.get(lease ?? "");
    if (attempt) this.stop(attempt, "an error went uncaught", end);
    // The handler may return before the signal reaches it, but some of its work has failed.
    if (attempt?.stop) attempt.stop.isFinal = true;
  }

  #onAttemptMessage(process: TaskProcess, message: Extract<FromProcess, { lease: string }>): void {
    const attempt = process.attempts.get(message.lease);
    if (!attempt) return;

    switch (message.type) {
      case "output":
        return attempt.output.write(message.stream, message.text);
      case "news":
        return void Object.assign(attempt.news, message.news);
      case "starting":
        return void (attempt.startedAt = now());
      case "returned":
        return this.#finish(process, attempt, RELEASE);
      case "end": {
        const { stop } = attempt;
        if (!stop || (message.end.action === "complete" && !stop.isFinal)) {
          return this.#finish(process, attempt, message.end);
        }
        attempt.output.write("stderr", message.end.note ?? "");
        return this.#finish(process, attempt, stop.end);
      }
    }
  }

  onExit(process: TaskProcess, how: string): void {
    this.processes.delete(process);
    const time = now();
    const attempts = [...process.attempts.values()];
    const wasExpected = process.exitBy < Infinity || attempts.some(({ stop }) => stop && time >= stop.overdueAt);
    if (!wasExpected && this.manifest) log("WARNING", `a task process ${how}`);
    if (!wasExpected && !process.isReady) this.#noteFailedStart(time);

    const started = attempts.filter((attempt) => attempt.hasStarted);
    // With several handlers in the process, nobody knows which one is to blame, so none of them uses up a retry.
    const crash = failure(PROCESS_DIED, `the task's process ${how}`, { lost: started.length > 1 });
    for (const attempt of attempts) {
      if (!attempt.hasStarted) this.#finish(process, attempt, RELEASE);
      else if (attempt.stop) this.#finish(process, attempt, attempt.stop.end);
      else this.#finish(process, attempt, time >= attempt.killAt ? attempt.interruption(LEASE_ENDED) : crash);
    }
    this.#onChange();
  }

  #noteFailedStart(time: number): void {
    this.#failedStarts++;
    this.#startAt = time + RESTART_PAUSE_MS * Math.min(this.#failedStarts, 30);

    // The code on disk may be broken, while the running processes still have code that works.
    const hasWorkingProcess = this.#regular.some((process) => process.isReady && !process.isRetired);
    if (!this.manifest || (!hasWorkingProcess && this.#failedStarts >= FAILED_STARTS_MAX)) {
      this.error ??= new RelaisError(`can't load ${this.#options.file}; see the error above`);
    }
  }

  #finish(process: TaskProcess, attempt: Attempt, end: End): void {
    process.attempts.delete(attempt.id);
    attempt.finish(end);

    // The error's message may contain a secret, which only the cluster can mask.
    const advice = `see \`relais logs ${attempt.job.id}\``;
    if (end.action === "fail") log("WARNING", `${attempt} failed with ${end.body.error?.type}; ${advice}`);
    if (end.action === "decline") log("WARNING", `${attempt} doesn't fit this worker's code, so it waits; ${advice}`);
  }
}
