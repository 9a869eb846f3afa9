// One turn of node_tasks.py: runs small tasks through one contender, checks their results, and prints the tasks a second.
//
// Usage: node node_tasks.mjs whole|brief|bullmq|graphile PORT

import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { once } from "node:events";
import { Agent, request } from "node:http";
import { createRequire } from "node:module";
import { json } from "node:stream/consumers";

const TASKS = 10_000;
const CALLERS = 32;
const WORKERS = 2;
const TASKS_PER_WORKER = 50;

const contender = process.argv[2];
const address = { host: "127.0.0.1", port: Number(process.argv[3]) };
const agent = new Agent({ keepAlive: true });
const prefer = contender === "brief" ? "return=minimal, lease=brief" : "return=minimal";

// Unlike `import`, this looks in NODE_PATH.
const requirePeer = createRequire(import.meta.url);

function double({ number }) {
  return 2 * number;
}

/** Each caller waits until its task is stored before it submits the next one. */
async function submitAll(submit) {
  const numbers = Array(TASKS).keys();
  async function caller() {
    for (const number of numbers) await submit({ number });
  }
  await Promise.all(Array.from({ length: CALLERS }, caller));
}

async function ask(method, path, body) {
  const headers = { "Content-Type": "application/json", Prefer: prefer };
  const sent = request({ ...address, agent, method, path: `/v1/${path}`, headers });
  sent.end(JSON.stringify(body));

  const [response] = await once(sent, "response");
  const answer = await json(response);
  assert.equal(response.statusCode, 200, answer.detail ?? path);
  return answer;
}

/** Returns a submit whose calls in the same turn of the event loop share one call of `store`. */
function gatheredSubmit(store) {
  const payloads = [];
  let stored;

  async function send() {
    await new Promise(setImmediate);
    await store(payloads.splice(0));
  }

  return (payload) => {
    if (payloads.length === 0) stored = send();
    payloads.push(payload);
    return stored;
  };
}

async function storedResults(queue) {
  const path = `jobs?queue=${queue}&state=succeeded&fields=result&limit=500`;
  const pages = [await ask("GET", path)];
  while (pages.at(-1).next_cursor) {
    pages.push(await ask("GET", `${path}&cursor=${pages.at(-1).next_cursor}`));
  }
  return pages.flatMap((page) => page.jobs).map((job) => job.result);
}

async function runRelais(queue) {
  const lease = { queues: [queue], max: TASKS_PER_WORKER, wait: "1s" };
  let completed = 0;
  let ended;

  async function store(payloads) {
    const jobs = payloads.map((payload) => ({ kind: "external", queue, payload, idempotency_key: randomUUID() }));
    const { results } = await ask("POST", "jobs:batch", jobs);
    assert(results.every((result) => result.status === 201));
  }

  async function worker() {
    let reports = [];
    while (completed < TASKS) {
      const { results, leases } = await ask("POST", "leases:batch", { reports, lease });
      assert(results.every((result) => result.status === 200));
      completed += results.length;
      if (completed === TASKS) ended ??= performance.now();

      reports = leases.map(({ lease_id, job }) => ({ lease_id, action: "complete", body: { result: double(job.payload) } }));
    }
  }

  const began = performance.now();
  await Promise.all([...Array.from({ length: WORKERS }, worker), submitAll(gatheredSubmit(store))]);
  return { ms: ended - began, results: await storedResults(queue) };
}

async function runBullmq(name) {
  const { Queue, Worker } = requirePeer("bullmq");
  const queue = new Queue(name, { connection: address });
  const options = { connection: address, concurrency: WORKERS * TASKS_PER_WORKER };
  const worker = new Worker(name, async (job) => double(job.data), options);
  await worker.waitUntilReady();

  let completed = 0;
  const allCompleted = new Promise((resolve) => {
    worker.on("completed", () => {
      completed += 1;
      if (completed === TASKS) resolve();
    });
  });

  const began = performance.now();
  await Promise.all([allCompleted, submitAll((data) => queue.add("double", data))]);
  const ms = performance.now() - began;

  const jobs = await queue.getCompleted();
  await Promise.all([worker.close(), queue.close()]);
  return { ms, results: jobs.map((job) => job.returnvalue) };
}

async function runGraphile(identifier) {
  const graphile = requirePeer("graphile-worker");
  const logger = new graphile.Logger(() => () => {});
  const results = [];

  let markAllRun;
  const allRun = new Promise((resolve) => (markAllRun = resolve));
  function task(payload) {
    results.push(double(payload));
    if (results.length === TASKS) markAllRun();
  }

  // These settings turn its batching on.
  const concurrentJobs = WORKERS * TASKS_PER_WORKER;
  const worker = { concurrentJobs, localQueue: { size: concurrentJobs + 1 }, completeJobBatchDelay: 0, failJobBatchDelay: 0 };
  const runner = await graphile.run({ logger, preset: { worker }, taskList: { [identifier]: task } });
  const utils = await graphile.makeWorkerUtils({ logger });
  const store = (payloads) => utils.addJobs(payloads.map((payload) => ({ identifier, payload })));
  const anyJob = (client) => client.query("select 1 from graphile_worker.jobs limit 1");

  const began = performance.now();
  await Promise.all([allRun, submitAll(gatheredSubmit(store))]);
  let left = await utils.withPgClient(anyJob);
  while (left.rowCount > 0) left = await utils.withPgClient(anyJob);
  const ms = performance.now() - began;

  await runner.stop();
  await utils.release();
  return { ms, results };
}

const run = { bullmq: runBullmq, graphile: runGraphile }[contender] ?? runRelais;
await run("warm-up");
const { ms, results } = await run("measured");
agent.destroy();

results.sort((one, other) => one - other);
assert.deepEqual(results, Array.from({ length: TASKS }, (_, number) => double({ number })));
console.log(TASKS / (ms / 1000));
