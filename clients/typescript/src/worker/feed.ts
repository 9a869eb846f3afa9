// Leases jobs for the pool, and reports on them.
//
// Reports are sent in one request at a time, which also asks for jobs unless a long poll is open. There are up to two long
// polls, each for half of the pool. One is then still open when the next jobs are submitted, which lets the cluster store
// and lease them in a single commit.

import { randomUUID } from "node:crypto";
import type * as api from "../api.ts";
import { RESPONSE_MS, Transport } from "../cluster/transport.ts";
import { RequestError, UnreachableError } from "../errors.ts";
import { failure, RELEASE } from "../execution.ts";
import { Attempt, type Lease, type Report } from "./attempt.ts";
import type { Manifest } from "./channel.ts";
import { now } from "./clock.ts";
import { log } from "./log.ts";
import type { Pool } from "./pool.ts";

const LEASES_MAX = 100;
const REPORTS_MAX = 200;
/** After a 413 from a proxy, requests shrink towards the minimum. */
const REQUEST_CHARS_MAX = 512 << 10;
const REQUEST_CHARS_MIN = 4 << 10;
/** A stopping worker waits for the response to its last poll, so polls are short. */
const POLL_MS = 2000;
const PAUSE_MS = 100;
const VERSION_LABEL = "code_version";
const REJECTED = "Rejected";

export interface FeedOptions {
  name: string;
  /** If this is empty, the worker consumes the queues that its tasks declare. */
  queues: string[];
  labels: Record<string, string>;
  leaseMs: number;
}

/** One request for jobs at a time. */
interface Lane {
  /** Changes only after a response, so that the next request recovers the jobs in a lost one. */
  key: string;
  /** How many jobs the open request asks for, or 0 if there is none. */
  asked: number;
}

type Answer = Omit<api.LeaseBatchAnswer, "leases"> & { leases: Lease[] };

export class Feed {
  readonly transport: Transport;
  /** Whether the cluster has ever accepted the worker's token, queues and tasks. */
  isAccepted = false;
  error: Error | undefined;

  readonly #options: FeedOptions;
  readonly #pool: Pool;
  readonly #onChange: () => void;
  readonly #attempts = new Map<string, Attempt>();
  readonly #version: Record<string, string>;
  readonly #ask: api.LeaseAsk;
  readonly #lanes: Lane[] = [
    { key: randomUUID(), asked: 0 },
    { key: randomUUID(), asked: 0 },
  ];
  #isReporting = false;
  #isCutOff = false;
  #pausedUntil = 0;
  #charsMax = REQUEST_CHARS_MAX;

  constructor(options: FeedOptions, manifest: Manifest, pool: Pool, onChange: () => void) {
    this.#options = options;
    this.#pool = pool;
    this.#onChange = onChange;
    // Large integers in payloads pass through this process unchanged.
    this.transport = new Transport(manifest.settings, { retryForMs: 0, keepExact: JSON.rawJSON });
    this.#version = { [VERSION_LABEL]: manifest.version };
    this.#ask = {
      worker: options.name,
      tasks: manifest.tasks,
      namespace: manifest.namespace,
      queues: options.queues.length > 0 ? options.queues : manifest.queues,
      labels: { ...options.labels, ...this.#version },
      lease: `${options.leaseMs}ms`,
    };
  }

  /** Returns whether no request is open, and all leases with unsent reports have ended. */
  isIdle(time: number): boolean {
    const isExpired = (attempt: Attempt): boolean => time > attempt.renewedAt + this.#options.leaseMs;
    return this.#asked === 0 && !this.#isReporting && this.#attempts.values().every(isExpired);
  }

  get #asked(): number {
    return this.#lanes.reduce((sum, lane) => sum + lane.asked, 0);
  }

  step(time: number): void {
    if (time < this.#pausedUntil) return;
    if (!this.#isReporting) this.#report(time);

    // After an outage, a poll that overtook the waiting results could lease their jobs again.
    const hasLateResults = this.#isCutOff && this.#attempts.values().some((attempt) => attempt.end);
    while (!hasLateResults && this.#wanted(time) > 0) void this.#exchange([], [], this.#wanted(time), time);
  }

  /** Returns how many jobs another request may ask for. */
  #wanted(time: number): number {
    const half = Math.min(Math.ceil(this.#pool.capacity / 2), LEASES_MAX);
    const room = this.#pool.room(time) - this.#asked;
    if (this.#asked === 0) return Math.min(room, half);

    const isWorthSecondRequest = room >= half && this.#lanes.some((lane) => lane.asked === 0);
    return isWorthSecondRequest ? half : 0;
  }

  #report(time: number): void {
    const due = [...this.#attempts.values()].filter((attempt) => attempt.isDue(time));
    const reports: Report[] = [];
    const texts: string[] = [];
    let chars = 0;

    for (const attempt of due.sort((one, other) => one.reportedAt - other.reportedAt)) {
      const own = attempt.reports(this.#charsMax / 2, time);
      const ownTexts = own.map((report) => this.#encode(report));
      for (const text of ownTexts) chars += text.length;
      if (reports.length > 0 && (chars > this.#charsMax || reports.length + own.length > REPORTS_MAX)) break;

      attempt.reportedAt = time;
      reports.push(...own);
      texts.push(...ownTexts);
    }
    if (reports.length > 0) void this.#exchange(reports, texts, this.#asked === 0 ? this.#wanted(time) : 0, time);
  }

  #encode({ attempt, action, body }: Report): string {
    const report =
      action === "decline" ? { action: "release", body: { ...body, avoid: this.#version } } : { action, body };
    return JSON.stringify({ lease_id: attempt.id, ...report });
  }

  async #exchange(reports: Report[], texts: string[], max: number, sentAt: number): Promise<void> {
    const lane = max > 0 ? this.#lanes.find(({ asked }) => asked === 0) : undefined;
    const waitMs = this.isAccepted && reports.length === 0 ? POLL_MS : 0;
    const ask = lane ? { ...this.#ask, max, wait: `${waitMs}ms` } : null;
    const request = {
      body: `{"reports":[${texts.join(",")}],"lease":${JSON.stringify(ask)}}`,
      key: lane?.key,
      // A frozen node must be abandoned in time to renew the leases on another one.
      limitMs: waitMs + Math.min(RESPONSE_MS, Math.max(2000, this.#options.leaseMs / 3)),
    };

    if (lane) lane.asked = max;
    if (reports.length > 0) this.#isReporting = true;
    const answer = await this.transport
      .sendOnce<Answer>("POST", "leases:batch", request)
      .catch((error: Error) => error);
    if (lane) lane.asked = 0;
    if (reports.length > 0) this.#isReporting = false;

    if (answer instanceof Error) {
      // This lane goes first next time, because its key may have jobs to recover.
      if (lane === this.#lanes[1]) this.#lanes.reverse();
      if (!this.#retriesWithoutQueues(answer, ask)) this.#onFailure(answer, reports, request.body.length);
    } else {
      if (lane) lane.key = randomUUID();
      this.#onAnswer(answer, reports, sentAt);
    }
    this.#onChange();
  }

  #onAnswer(answer: Answer, reports: Report[], sentAt: number): void {
    if (this.#isCutOff) log("INFO", "the cluster is responding again");
    this.#isCutOff = false;
    this.isAccepted = true;
    reports.forEach((report, index) => this.#onResult(report, answer.results[index]!, sentAt));

    const time = now();
    for (const lease of answer.leases) {
      const attempt = new Attempt(lease, sentAt + answer.waited_ms, this.#options.leaseMs);
      this.#attempts.set(attempt.id, attempt);
      this.#pool.start(attempt, time);
    }
  }

  #onResult(report: Report, result: api.LeaseReportResult, sentAt: number): void {
    const { attempt, action } = report;
    const { status, problem } = result;

    if (status >= 500 || status === 429) {
      this.#pausedUntil = now() + PAUSE_MS;
    } else if (status === 200 && action === "heartbeat") {
      attempt.renew(report, sentAt);
      if (result.cancel_requested) this.#pool.stop(attempt, "the job was cancelled", RELEASE);
    } else if (status === 200) {
      this.#attempts.delete(attempt.id);
    } else if (action === "heartbeat" && attempt.end) {
      // The lease is over, but the cluster may still accept the outcome.
      attempt.output.discardUntil(Infinity);
      attempt.news = {};
    } else if (action === "heartbeat") {
      this.#abandon(attempt, problem);
    } else if ([400, 422].includes(status) && (report.body as api.Failure).error?.type !== REJECTED) {
      this.#reject(
        attempt,
        `the cluster rejected the handler's outcome: ${new RequestError(status, problem!).message}`,
      );
    } else {
      log("WARNING", `the outcome of ${attempt} was not accepted: ${problem?.detail}`);
      this.#attempts.delete(attempt.id);
    }
  }

  /** The attempt stays in the list, because a late success still counts until the job's next attempt starts. */
  #abandon(attempt: Attempt, problem: api.Problem | undefined): void {
    if (attempt.hasLostLease) return;

    log("WARNING", `stopping ${attempt}: ${problem?.detail}`);
    attempt.loseLease(now());
  }

  /** Without a final report, the job would be lost, and would run again with the same outcome. */
  #reject(attempt: Attempt, message: string): void {
    log("ERROR", `${attempt} failed: ${message}`);
    attempt.finish(failure(REJECTED, message, { retryable: false }));
  }

  /** A token may allow only some of the declared queues. Without a list, the cluster uses the token's queues. */
  #retriesWithoutQueues(error: Error, ask: api.LeaseAsk | null): boolean {
    const isForbidden = error instanceof RequestError && error.problem?.status === 403;
    if (!isForbidden || !ask?.queues || this.#options.queues.length > 0) return false;

    this.#ask.queues = undefined;
    return true;
  }

  #onFailure(error: Error, reports: Report[], chars: number): void {
    const status = error instanceof RequestError ? error.status : undefined;
    const isFromNode = error instanceof RequestError && error.problem !== undefined;
    const isTemporary = error instanceof UnreachableError || status === 429 || (status ?? 0) >= 500;
    const isFatal = this.isAccepted ? isFromNode && (status === 401 || status === 403) : !isTemporary;
    if (isFatal) this.error ??= error;
    else if (!this.#isCutOff) log("WARNING", `request failed, retrying: ${error.message}`);

    this.#isCutOff = true;
    this.#pausedUntil = now() + PAUSE_MS;
    if (status === 413) this.#shrinkRequests(reports, chars);
  }

  #shrinkRequests(reports: Report[], chars: number): void {
    const wasSmallest = this.#charsMax === REQUEST_CHARS_MIN;
    this.#charsMax = Math.max(REQUEST_CHARS_MIN, Math.min(chars, this.#charsMax) / 2);

    // A result can't be split.
    const [only, ...others] = reports;
    if (wasSmallest && only?.action === "complete" && others.length === 0) {
      this.#reject(only.attempt, `a proxy rejected the result with HTTP 413; let it accept requests of ${chars} bytes`);
    }
  }
}
