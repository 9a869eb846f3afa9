// A worker for Relais that runs one job at a time: node worker.mts http://HOST:7700[,http://HOST2:7700…] QUEUE
// SIGTERM or Ctrl-C lets the running job finish. RELAIS_TOKEN has the API token, if one is needed.
import { hostname } from "node:os";
import { setTimeout as pause } from "node:timers/promises";

type Payload = { url: string };
type Lease = { lease_id: string; timeout_ms: number | null; job: { payload: Payload } };
type Answer = { status: number; text: string; sentAt: number };

/** Your code. It returns the result or throws, and must stop when `signal` is aborted. */
async function work(payload: Payload, signal: AbortSignal): Promise<unknown> {
  const response = await fetch(payload.url, { signal });
  if (!response.ok) throw new Error(`the server has answered ${response.status}`);
  return { bytes: (await response.arrayBuffer()).byteLength };
}

const LEASE_MS = 30_000;
const HEARTBEAT_MS = 1_000;
const WAIT_MS = 5_000;
const ANSWER_MS = 10_000;
const RETRY_MS = 200;
/** Another attempt can begin one second after the timeout or the end of the lease. */
const STOP_MS = 800;
/** Node.js fires a longer timer at once. */
const TIMER_MS_MAX = 2 ** 31 - 1;

const [addresses, queue] = process.argv.slice(2);
if (!addresses || !queue) throw new Error("usage: worker.mts URL[,URL…] QUEUE");
const nodes = addresses.split(",").map((address) => new URL("/v1/leases", address));
let turn = 0;

/** Tries the nodes in turn. All tries have one key, so a lost answer loses no job. */
async function post(path: string, body: string, giveUp?: AbortSignal): Promise<Answer | undefined> {
  const headers = new Headers({ "Content-Type": "application/json", "Idempotency-Key": crypto.randomUUID() });
  if (process.env.RELAIS_TOKEN) headers.set("Authorization", `Bearer ${process.env.RELAIS_TOKEN}`);

  while (!giveUp?.aborted) {
    const url = `${nodes[turn % nodes.length]}${path}`;
    const sentAt = performance.now();
    try {
      const response = await fetch(url, { method: "POST", headers, body, signal: AbortSignal.timeout(ANSWER_MS) });
      const answer = { status: response.status, text: await response.text(), sentAt };
      if (answer.status < 500 && answer.status !== 408 && answer.status !== 429) return answer;
      console.warn(`${url}: ${answer.text}`);
    } catch (error) {
      console.warn(`${url}: ${error}`);
    }
    turn += 1;
    await pause(RETRY_MS);
  }
  return undefined;
}

/** Renews the lease until `done`. Stops the work if the job is cancelled or the lease ends. */
async function renew(lease: Lease, leasedAt: number, stop: (why: string) => void, done: AbortSignal) {
  // Counted from the request, the lease ends here before it ends in the cluster.
  const expireFrom = (start: number) => setTimeout(stop, start + LEASE_MS - performance.now(), "the lease has expired");
  let expiry = expireFrom(leasedAt);

  while (!done.aborted) {
    await pause(HEARTBEAT_MS);
    const answer = await post(`/${lease.lease_id}:heartbeat`, "{}", done);
    clearTimeout(expiry);
    if (answer?.status !== 200) return stop("the lease has ended");

    expiry = expireFrom(answer.sentAt);
    if (JSON.parse(answer.text).cancel_requested) stop("the job was cancelled");
  }
  clearTimeout(expiry);
}

/** Returns the report. After a cancel or a timeout it is a failure, too: Relais knows which of them it was. */
async function attempt(lease: Lease, leasedAt: number): Promise<[action: string, body: string]> {
  const stopped = new AbortController();
  const done = new AbortController();
  const stop = (why: string) => {
    stopped.abort(new Error(why));
    setTimeout(() => {
      if (!done.signal.aborted) throw new Error(`${why}, but work() goes on; the worker exits to stop it`);
    }, STOP_MS).unref();
  };
  const timeout = setTimeout(stop, Math.min(lease.timeout_ms ?? Infinity, TIMER_MS_MAX), "the time is up");
  void renew(lease, leasedAt, stop, done.signal);

  try {
    const result = await work(lease.job.payload, stopped.signal);
    // Work that was stopped may return a partial result.
    stopped.signal.throwIfAborted();
    return ["complete", JSON.stringify({ result })];
  } catch (thrown) {
    const error = thrown instanceof Error ? thrown : new Error(String(thrown));
    return ["fail", JSON.stringify({ error: { type: error.name, message: error.stack ?? error.message } })];
  } finally {
    clearTimeout(timeout);
    done.abort();
  }
}

/** Keeps trying until a node answers, because a late result may still count. */
async function report(lease: Lease, action: string, body: string): Promise<void> {
  const answer = await post(`/${lease.lease_id}:${action}`, body);
  if (answer?.status === 200) return;
  console.warn(`the report on ${lease.lease_id} was not accepted: ${answer?.text}`);

  // The result is too long. Without a report, the job would be lost and run again.
  if (action === "complete" && (answer?.status === 400 || answer?.status === 413)) {
    await report(lease, "fail", JSON.stringify({ error: { message: answer.text }, retryable: false }));
  }
}

const shutdown = new AbortController();
for (const signal of ["SIGTERM", "SIGINT"]) process.once(signal, () => shutdown.abort());

const request = { worker: `${hostname()}:${process.pid}`, queues: [queue], wait: `${WAIT_MS}ms`, lease: `${LEASE_MS}ms` };
while (!shutdown.signal.aborted) {
  const answer = await post("", JSON.stringify(request), shutdown.signal);
  if (!answer) break;
  if (answer.status !== 200) throw new Error(answer.text);

  for (const lease of JSON.parse(answer.text) as Lease[]) {
    if (shutdown.signal.aborted) await report(lease, "release", "{}");
    else await report(lease, ...(await attempt(lease, answer.sentAt)));
  }
}
