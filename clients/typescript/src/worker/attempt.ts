// A leased job, and the updates that the cluster hasn't accepted yet.

import type * as api from "../api.ts";
import { failure, RELEASE, type End, type News } from "../execution.ts";
import type { LeasedJob } from "../payload.ts";
import { Output } from "./output.ts";

const HEARTBEAT_EVERY_MS = 1000;
const NEWS_EVERY_MS = 250;
const REPORT_OUTPUT_BYTES_MAX = 256 << 10;
/** A handler is killed this long before its lease ends, and gets the same time before that to stop by itself. */
const LEASE_MARGIN_MS = 1000;
/** Any heartbeat that could arrive after the timeout must ask the cluster to hold back the retry. */
const OUTLAST_NOTICE_MS = 10_000;

export const PROCESS_DIED = "ProcessDied";

export type Lease = Omit<api.Lease, "job"> & { job: LeasedJob };

export interface Report {
  attempt: Attempt;
  action: "heartbeat" | End["action"];
  body: api.Heartbeat | End["body"];
  /** The report contains the output up to this offset. */
  outputEnd: number;
}

/** Set once a handler was told to stop. */
interface Stop {
  /** The report to send, unless the handler succeeds anyway. */
  end: End;
  /** Whether `end` applies even if the handler succeeds. */
  isFinal?: boolean;
  /** When the handler's grace period ends. */
  overdueAt: number;
}

export class Attempt {
  readonly id: string;
  readonly job: LeasedJob;
  readonly timeoutMs: number;
  readonly output = new Output();
  news: News = {};
  /** Set when the job is sent to a process, which never starts it after this time. */
  startBy = Infinity;
  startedAt = Infinity;
  stop: Stop | undefined;
  end: End | undefined;
  reportedAt: number;
  renewedAt: number;

  readonly #leaseMs: number;
  readonly #leasedAt: number;
  readonly #keepsRunning: boolean;
  #lostAt = Infinity;

  constructor(lease: Lease, leasedAt: number, leaseMs: number) {
    this.id = lease.lease_id;
    this.job = lease.job;
    this.timeoutMs = lease.timeout_ms ?? Infinity;
    this.reportedAt = this.renewedAt = this.#leasedAt = leasedAt;
    this.#leaseMs = leaseMs;
    this.#keepsRunning = lease.keep_running ?? false;
  }

  toString(): string {
    return `job ${this.job.id} (${this.job.requires.task})`;
  }

  get hasStarted(): boolean {
    return this.startedAt < Infinity;
  }

  /** How many earlier attempts were lost together with their process. */
  get crashes(): number {
    const lost = this.job.attempts?.filter(({ outcome }) => outcome === "lost");
    return lost?.filter(({ error }) => error?.message.includes(PROCESS_DIED)).length ?? 0;
  }

  get #marginMs(): number {
    return Math.min(LEASE_MARGIN_MS, this.#leaseMs / 5);
  }

  /** The handler must be dead by this time, because another attempt could start soon afterwards. */
  get killAt(): number {
    const leaseEndsAt = this.#keepsRunning ? Infinity : this.renewedAt + this.#leaseMs;
    return Math.min(leaseEndsAt - this.#marginMs, this.#lostAt + this.#marginMs / 2);
  }

  get giveUpAt(): number {
    return this.killAt - this.#marginMs;
  }

  get hasLostLease(): boolean {
    return this.#lostAt < Infinity;
  }

  loseLease(time: number): void {
    this.#lostAt = time;
  }

  /** The report for a handler that the worker has to give up. An at-most-once job can't go back to the queue. */
  interruption(reason: string): End {
    if (this.job.retry?.on_lost !== "fail") return RELEASE;

    const message = `${reason}, and the task runs at most once; check what it has done before you retry it`;
    return failure("Interrupted", message, { retryable: false });
  }

  finish(end: End): void {
    if (end.note) this.output.write("stderr", end.note);
    this.end = end;
  }

  isDue(time: number): boolean {
    if (this.end || this.output.waitingBytes > REPORT_OUTPUT_BYTES_MAX) return true;

    const hasNews = this.output.waitingBytes > 0 || Object.keys(this.news).length > 0;
    return time >= this.reportedAt + Math.min(hasNews ? NEWS_EVERY_MS : HEARTBEAT_EVERY_MS, this.#leaseMs / 6);
  }

  /** The final report waits until the remaining output fits into it, and never overtakes a checkpoint. */
  reports(bytesMax: number, time: number): Report[] {
    const { output, end: outputEnd } = this.output.next(Math.min(bytesMax, REPORT_OUTPUT_BYTES_MAX));
    const mayOutlast = time > this.#leasedAt + this.timeoutMs - OUTLAST_NOTICE_MS || undefined;
    if (!this.end || outputEnd < this.output.written) {
      const body = { ...this.news, output, outlast_timeout: mayOutlast };
      return [{ attempt: this, action: "heartbeat", body, outputEnd }];
    }

    const last: Report = { attempt: this, action: this.end.action, body: { ...this.end.body, output }, outputEnd };
    if (this.news.checkpoint === undefined || this.end.action === "complete") return [last];

    const body = { checkpoint: this.news.checkpoint, outlast_timeout: mayOutlast };
    return [{ attempt: this, action: "heartbeat", body, outputEnd: 0 }, last];
  }

  /** The lease is counted from the request, so it never lasts longer here than in the cluster. */
  renew(heartbeat: Report, sentAt: number): void {
    this.renewedAt = Math.max(this.renewedAt, sentAt);
    this.output.discardUntil(heartbeat.outputEnd);
    for (const name of ["progress", "checkpoint"] as const) {
      if (this.news[name] === (heartbeat.body as News)[name]) delete this.news[name];
    }
  }
}
