// One turn of node_tasks.py: runs small tasks through one contender, checks their results, and prints the tasks a second.
//
// Usage: node node_tasks.mjs relais|bullmq|graphile PORT

import assert from "node:assert/strict";
import { fork } from "node:child_process";
import { once } from "node:events";
import { createRequire } from "node:module";
import { fileURLToPath } from "node:url";
import { Relais } from "../clients/typescript/src/index.ts";

const TASKS = 10_000;
const CALLERS = 32;
const CONCURRENCY = 100;

const contender = process.argv[2];
const address = { host: "127.0.0.1", port: Number(process.argv[3]) };

// Unlike `import`, this looks in NODE_PATH.
const requirePeer = createRequire(import.meta.url);

function double({ number }) {
  return 2 * number;
}

const doubling = new Relais().task("double", double);

/** Each caller waits until its task is stored before it submits the next one. */
async function submitAll(submit) {
  const numbers = Array(TASKS).keys();
  async function caller() {
    for (const number of numbers) await submit({ number });
  }
  await Promise.all(Array.from({ length: CALLERS }, caller));
}

async function read(path) {
  const response = await fetch(`http://${process.env.RELAIS_ADDR}/v1/${path}`);
  assert.equal(response.status, 200, path);
  return await response.json();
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
  const pages = [await read(path)];
  while (pages.at(-1).next_cursor) {
    pages.push(await read(`${path}&cursor=${pages.at(-1).next_cursor}`));
  }
  return pages.flatMap((page) => page.jobs).map((job) => job.result);
}

async function runRelais(queue) {
  const jobs = [];
  const began = performance.now();
  await submitAll(async (input) => jobs.push(await doubling.submit(input, { queue })));
  await jobs.at(-1).result();
  let succeeded = 0;
  while (succeeded < TASKS) succeeded = (await read(`jobs:count?queue=${queue}&state=succeeded`)).total;
  return { ms: performance.now() - began, results: await storedResults(queue) };
}

async function startRelaisWorker() {
  process.env.RELAIS_ADDR = `${address.host}:${address.port}`;
  const command = new URL("../clients/typescript/src/cli.ts", import.meta.url);
  const flags = ["--concurrency", CONCURRENCY, "--queue", "warm-up,measured"];
  const worker = fork(command, ["worker", fileURLToPath(import.meta.url), ...flags], { stdio: ["ignore", "ignore", "inherit", "ipc"] });
  await once(worker, "message");
  return worker;
}

async function runBullmq(name) {
  const { Queue, Worker } = requirePeer("bullmq");
  const queue = new Queue(name, { connection: address });
  const options = { connection: address, concurrency: CONCURRENCY };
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
  const worker = { concurrentJobs: CONCURRENCY, localQueue: { size: CONCURRENCY + 1 }, completeJobBatchDelay: 0, failJobBatchDelay: 0 };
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

// The Relais worker imports this file for its task.
if (import.meta.main) {
  const run = { relais: runRelais, bullmq: runBullmq, graphile: runGraphile }[contender];
  const worker = contender === "relais" ? await startRelaisWorker() : undefined;
  await run("warm-up");
  const { ms, results } = await run("measured");
  worker?.kill();

  results.sort((one, other) => one - other);
  assert.deepEqual(results, Array.from({ length: TASKS }, (_, number) => double({ number })));
  console.log(TASKS / (ms / 1000));
}
