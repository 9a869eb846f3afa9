// The worker's handle for one task process.

import { spawn, type ChildProcess } from "node:child_process";
import { extname, join } from "node:path";
import type { Duplex } from "node:stream";
import type { Attempt } from "./attempt.ts";
import { Channel, CHANNEL_FD, WATCHDOG_FD, type FromProcess, type ToProcess } from "./channel.ts";
import { now } from "./clock.ts";

const RUNNER = join(import.meta.dirname, `runner${extname(import.meta.filename)}`);
/** The time for the application's `onWorkerStop` hooks. */
const EXIT_MS = 5000;
/** A process that has been silent for this long has a blocked event loop. */
const BLOCKED_AFTER_MS = 1000;
/** If a job has to wait this long for a blocked event loop, it goes back to the queue. */
const START_WITHIN_MS = 1000;

export interface Listener {
  onMessages(process: TaskProcess, messages: FromProcess[]): void;
  /** Called once the process is dead and all its messages are read. */
  onExit(process: TaskProcess, how: string): void;
}

export class TaskProcess {
  readonly attempts = new Map<string, Attempt>();
  /** A quarantine process runs only jobs that were lost in this many crashes. It is 0 for a regular process. */
  readonly crashes: number;
  isReady = false;
  /** A retired process finishes its jobs, but gets no new ones. */
  isRetired = false;
  aliveAt = 0;
  exitBy = Infinity;

  readonly #child: ChildProcess;
  readonly #channel: Channel<ToProcess, FromProcess>;
  readonly #watchdog: Duplex;
  #watchdogAt = Infinity;
  #nodes: readonly string[] | undefined;

  constructor(file: string, crashes: number, listener: Listener) {
    this.crashes = crashes;
    // In its own process group, it can be killed along with its subprocesses, and Ctrl-C doesn't reach them. The
    // variable asks a Relais node to spare the group from SIGTERM too.
    this.#child = spawn(process.execPath, [...process.execArgv, RUNNER, file], {
      detached: true,
      env: { ...process.env, RELAIS_SIGTERM: "spare", NOTIFY_SOCKET: undefined },
      stdio: ["ignore", "inherit", "inherit", "pipe", "pipe"],
    });
    const { stdio } = this.#child;
    this.#channel = new Channel(stdio[CHANNEL_FD] as Duplex, (messages) => listener.onMessages(this, messages));
    this.#watchdog = (stdio[WATCHDOG_FD] as Duplex).on("error", () => undefined).resume();

    let startError: string | undefined;
    this.#child.on("error", (error) => (startError = `couldn't start: ${error.message}`));
    this.#child.on("exit", () => this.kill());
    this.#child.on("close", (code, signal) => {
      listener.onExit(this, startError ?? (signal ? `was killed by ${signal}` : `exited with code ${code}`));
    });
  }

  isAvailable(time: number): boolean {
    return this.isReady && !this.isRetired && time - this.aliveAt < BLOCKED_AFTER_MS;
  }

  send(message: ToProcess): void {
    this.#channel.send(message);
  }

  start(attempt: Attempt, time: number): void {
    attempt.startBy = time + START_WITHIN_MS;
    if (attempt.killAt < this.#watchdogAt) this.setWatchdog(attempt.killAt);
    this.send({ type: "run", lease: attempt.id, job: attempt.job, startBy: attempt.startBy });
  }

  /** Lets handlers submit jobs even if the configured node is down. */
  shareNodes(nodes: readonly string[]): void {
    if (this.#nodes !== nodes) this.send({ type: "nodes", nodes });
    this.#nodes = nodes;
  }

  setWatchdog(killAt: number): void {
    if (killAt !== this.#watchdogAt) this.#watchdog.write(`${killAt}\n`);
    this.#watchdogAt = killAt;
  }

  exit(): void {
    this.isRetired = true;
    if (this.exitBy < Infinity) return;

    this.exitBy = now() + (this.isReady ? EXIT_MS : 0);
    this.send({ type: "exit" });
  }

  kill(): void {
    this.isRetired = true;
    try {
      if (this.#child.pid) process.kill(-this.#child.pid, "SIGKILL");
    } catch {
      // The group is already gone.
    }
  }
}
