// Lets any number of callers wait for jobs over a limited number of connections.
//
// A node answers a long poll as soon as the job finishes, but each one ties up a connection. Once those are used up,
// further callers poll at growing intervals.

import { setTimeout as sleep } from "node:timers/promises";
import type * as api from "../api.ts";
import { UnreachableError } from "../errors.ts";
import { RESPONSE_MS, type Transport } from "./transport.ts";

const LONG_POLLS_MAX = 64;
const SHORT_POLLS_MAX = 8;
/** A longer wait takes several requests, so that a frozen node is noticed. */
const LONG_POLL_MS = 10_000;
const PAUSE_MIN_MS = 20;
const PAUSE_MAX_MS = 1000;
/** With thousands of callers, the pause grows to keep the short polls below about 500 per second. */
const PAUSE_PER_CALLER_MS = 2;

const pollers = new WeakMap<Transport, Poller>();

export function hasEnded(job: api.Job): boolean {
  return ["succeeded", "failed", "cancelled", "expired"].includes(job.state);
}

/** Returns the job once it has ended, or as it is after `limitMs`. */
export async function waitForEnd(
  transport: Transport,
  path: string,
  limitMs: number,
  signal?: AbortSignal,
): Promise<api.Job> {
  const poller = pollers.getOrInsertComputed(transport, () => new Poller(transport));
  const startedAt = performance.now();
  const leftMs = (): number => Math.max(0, startedAt + limitMs - performance.now());

  poller.callers++;
  try {
    while (true) {
      const isLongPoll = poller.longPolls < LONG_POLLS_MAX;
      try {
        const job = await (isLongPoll ? poller.hold(path, leftMs(), signal) : poller.look(path, signal));
        if (hasEnded(job) || leftMs() === 0) return job;
        if (isLongPoll) continue;
      } catch (error) {
        // The job survives an outage, so the wait does too, unless the address has never worked.
        if (!(error instanceof UnreachableError) || !transport.hasConnected || leftMs() === 0) throw error;
      }

      const longestMs = Math.max(PAUSE_MAX_MS, poller.callers * PAUSE_PER_CALLER_MS);
      const pauseMs = Math.min(Math.max(PAUSE_MIN_MS, (performance.now() - startedAt) / 4), longestMs, leftMs());
      await sleep(pauseMs, undefined, { signal }).catch(() => signal?.throwIfAborted());
    }
  } finally {
    poller.callers--;
  }
}

class Poller {
  callers = 0;
  longPolls = 0;
  readonly #transport: Transport;
  /** Each short poll waits for the previous one in its lane. */
  readonly #lanes: Promise<unknown>[] = Array.from({ length: SHORT_POLLS_MAX }, () => Promise.resolve());
  #shortPolls = 0;

  constructor(transport: Transport) {
    this.#transport = transport;
  }

  async hold(path: string, leftMs: number, signal: AbortSignal | undefined): Promise<api.Job> {
    const waitMs = Math.ceil(Math.min(LONG_POLL_MS, leftMs));
    this.longPolls++;
    try {
      return await this.#transport.send("GET", `${path}?wait=${waitMs}ms`, { limitMs: waitMs + RESPONSE_MS, signal });
    } finally {
      this.longPolls--;
    }
  }

  look(path: string, signal: AbortSignal | undefined): Promise<api.Job> {
    const lane = this.#shortPolls++ % SHORT_POLLS_MAX;
    const request = { queuedAt: performance.now(), signal };
    const job = this.#lanes[lane]!.then(() => this.#transport.send<api.Job>("GET", path, request));
    this.#lanes[lane] = job.catch(() => undefined);
    return job;
  }
}
