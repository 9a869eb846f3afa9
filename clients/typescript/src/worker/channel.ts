// The messages between a worker and its task processes. Each line is a JSON array of messages.

import type { Duplex } from "node:stream";
import type { Settings } from "../cluster/settings.ts";
import type { End, News } from "../execution.ts";
import { parseJson } from "../json.ts";
import type { LeasedJob } from "../payload.ts";

/** The file descriptors in a task process. */
export const CHANNEL_FD = 3;
export const WATCHDOG_FD = 4;

/** What the worker needs to know about the application, which it never imports itself. */
export interface Manifest {
  tasks: string[];
  queues: string[];
  namespace: string;
  version: string;
  settings: Settings;
}

export type Stream = "stdout" | "stderr";

export interface Order {
  type: "run";
  lease: string;
  job: LeasedJob;
  /** After this time, the job is returned instead of started. */
  startBy: number;
}

export type ToProcess =
  | Order
  | { type: "stop"; lease: string; name: string; reason: string }
  | { type: "nodes"; nodes: readonly string[] }
  | { type: "checkSchedules" }
  | { type: "exit" };

export type FromProcess =
  | { type: "ready"; manifest: Manifest }
  | { type: "alive" }
  | { type: "output"; lease: string; stream: Stream; text: string }
  | { type: "news"; lease: string; news: News }
  | { type: "end"; lease: string; end: End }
  | { type: "starting" | "returned"; lease: string }
  | { type: "uncaught"; lease: string | undefined; end: End };

export class Channel<Sent, Received> {
  readonly #socket: Duplex;
  #unsent: string[] = [];

  constructor(socket: Duplex, receive: (messages: Received[]) => void) {
    this.#socket = socket;
    // An error means that the other process has died. Each side learns that in another way.
    socket.on("error", () => undefined);

    let partial = "";
    socket.setEncoding("utf8").on("data", (chunk: string) => {
      const lines = chunk.split("\n");
      lines[0] = partial + lines[0];
      partial = lines.pop()!;
      if (lines.length > 0) receive(lines.flatMap((line) => parseJson(line) as Received[]));
    });
  }

  /** Messages from the same tick share one write. */
  send(message: Sent): void {
    if (this.#unsent.push(JSON.stringify(message)) === 1) process.nextTick(() => this.flush());
  }

  /** Whether the other process can read everything that was sent, even if this one blocks now. */
  get isDrained(): boolean {
    return this.#unsent.length === 0 && this.#socket.writableLength === 0;
  }

  flush(): void {
    if (this.#unsent.length === 0) return;
    this.#socket.write(`[${this.#unsent.join(",")}]\n`);
    this.#unsent = [];
  }
}
