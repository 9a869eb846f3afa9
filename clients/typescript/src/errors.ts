import type { Problem } from "./api.ts";
import { apiDuration, type Duration } from "./duration.ts";

/** The base class of the errors that the client raises. */
export class RelaisError extends Error {
  override name = "RelaisError";
}

/** No node responded in time. The job may still have been stored, so resubmit it with the same `key`. */
export class UnreachableError extends RelaisError {
  override name = "UnreachableError";
}

/** The cluster rejected a request. */
export class RequestError extends RelaisError {
  override name = "RequestError";
  readonly status: number;
  /** The response body. It is missing if a proxy sent the response. */
  readonly problem: Problem | undefined;

  constructor(status: number, reason: Problem | string) {
    super(typeof reason === "string" ? reason : describe(reason));
    this.status = status;
    this.problem = typeof reason === "string" ? undefined : reason;
  }
}

function describe(problem: Problem): string {
  const fields = problem.errors?.map(({ pointer, detail }) => `${pointer} ${detail}`.trim());
  return fields?.join("; ") || problem.detail;
}

/** A job failed, expired or was cancelled. */
export class JobFailedError extends RelaisError {
  override name = "JobFailedError";
  readonly id: string;
  readonly state: string;
  /** The end of the last attempt's output, which includes the handler's stack trace. */
  readonly output: string;

  constructor(id: string, state: string, reason: string, output: string) {
    super(`job ${id} finished in state ${state}: ${reason}`);
    this.id = id;
    this.state = state;
    this.output = output;
  }
}

/** Throw this in a handler to fail the job permanently, even if it has retries left. */
export class Fail extends Error {
  override name = "Fail";
}

interface DelayOptions extends ErrorOptions {
  /** Also holds back the other jobs with this job's queue and `share`. */
  pauseShare?: boolean;
}

export class Delay extends Error {
  /** The fields that this error adds to the worker's report. */
  readonly fields: { delay: string; pause_share: string | undefined };

  constructor(message: string, after: Duration, options: DelayOptions) {
    super(message, options);
    const delay = apiDuration(after ?? null, "the delay");
    this.fields = { delay, pause_share: options.pauseShare ? delay : undefined };
  }
}

/** Throw this in a handler to fail the attempt, and to choose the delay before the retry. */
export class Retry extends Delay {
  override name = "Retry";

  constructor(after: Duration, options: DelayOptions = {}) {
    super("the task requested a retry", after, options);
  }
}

/** Throw this in a handler to run the job again later, without using a retry. */
export class Postpone extends Delay {
  override name = "Postpone";

  constructor(after: Duration, options: DelayOptions = {}) {
    super("the task was postponed", after, options);
  }
}
