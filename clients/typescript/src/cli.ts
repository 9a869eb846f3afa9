#!/usr/bin/env node
// The `relais-jobs` command.

import { statSync } from "node:fs";
import { hostname } from "node:os";
import { resolve } from "node:path";
import { parseArgs } from "node:util";
import { loadApplication } from "./application.ts";
import { milliseconds } from "./duration.ts";
import { RelaisError } from "./errors.ts";
import { applySchedules } from "./schedules.ts";
import { Worker, type WorkerOptions } from "./worker/worker.ts";

const USAGE = `Run background tasks on Relais.

relais-jobs worker FILE [OPTIONS]
  Runs the tasks that FILE defines or imports. SIGTERM lets running jobs finish; a second SIGTERM aborts them.

  -c, --concurrency N          how many jobs each process runs at once (default: 10)
  --processes N                how many task processes to start (default: 1)
  --queue NAME                 a queue to consume; repeatable (default: the queues that the tasks declare)
  --label KEY=VALUE            a label that jobs can require; repeatable
  --name NAME                  the worker's name (default: HOST:PID)
  --lease DURATION             how long the worker can be unreachable before its jobs are reassigned (default: 30s)
  --grace DURATION             how long a handler has to stop once its signal is aborted (default: 5s)
  --shutdown-timeout DURATION  how long after SIGTERM to abort the running jobs (default: no limit)

relais-jobs apply FILE --project NAME [--dry-run]
  Stores the schedules that the tasks declare, and deletes the project's other schedules.`;

class UsageError extends Error {}

/** Reports whatever `read` throws as a mistake on the command line. */
function readArguments<T>(read: () => T): T {
  try {
    return read();
  } catch (error) {
    throw new UsageError((error as Error).message);
  }
}

function fileOf([file, ...others]: string[]): string {
  if (!file || others.length > 0) throw new Error("name one file that defines or imports your tasks, such as tasks.ts");
  if (!statSync(file, { throwIfNoEntry: false })?.isFile()) throw new Error(`there is no file ${resolve(file)}`);
  return resolve(file);
}

function count(text: string, name: string, max: number): number {
  const isValid = /^[1-9]\d*$/.test(text) && Number(text) <= max;
  if (!isValid) throw new Error(`${name} must be a number from 1 to ${max}`);
  return Number(text);
}

function label(text: string): [string, string] {
  const equals = text.indexOf("=");
  if (equals < 1) throw new Error("--label must be KEY=VALUE, such as zone=eu");
  return [text.slice(0, equals), text.slice(equals + 1)];
}

function workerOptions(args: string[]): WorkerOptions {
  const { values, positionals } = parseArgs({
    args,
    allowPositionals: true,
    options: {
      concurrency: { type: "string", short: "c", default: "10" },
      processes: { type: "string", default: "1" },
      queue: { type: "string", multiple: true, default: [] },
      label: { type: "string", multiple: true, default: [] },
      name: { type: "string", default: `${hostname()}:${process.pid}` },
      lease: { type: "string", default: "30s" },
      grace: { type: "string", default: "5s" },
      "shutdown-timeout": { type: "string" },
    },
  });

  const leaseMs = Math.ceil(milliseconds(values.lease, "--lease"));
  if (leaseMs < 3000 || leaseMs > 3_600_000) throw new Error("--lease must be from 3s to 1h");
  const shutdownTimeout = values["shutdown-timeout"];
  return {
    file: fileOf(positionals),
    concurrency: count(values.concurrency, "--concurrency", 10_000),
    processes: count(values.processes, "--processes", 256),
    queues: values.queue.flatMap((names) => names.split(",")),
    labels: Object.fromEntries(values.label.map(label)),
    name: values.name,
    leaseMs,
    graceMs: milliseconds(values.grace, "--grace"),
    shutdownTimeoutMs: shutdownTimeout === undefined ? Infinity : milliseconds(shutdownTimeout, "--shutdown-timeout"),
  };
}

async function work(args: string[]): Promise<void> {
  if (process.platform === "win32") throw new RelaisError("workers don't run on Windows; use WSL or a container");

  const worker = new Worker(readArguments(() => workerOptions(args)));
  // `disconnect` means that a parent with an IPC channel, such as a test, has died.
  for (const event of ["SIGTERM", "SIGINT", "disconnect"]) process.on(event, () => worker.shutDown());
  await worker.run();
}

async function apply(args: string[]): Promise<void> {
  const options = { project: { type: "string" }, "dry-run": { type: "boolean", default: false } } as const;
  const { values, positionals } = readArguments(() => parseArgs({ args, allowPositionals: true, options }));
  const file = readArguments(() => fileOf(positionals));
  if (!values.project) throw new UsageError("--project is required; use the same name on every deploy");

  const changes = await applySchedules(await loadApplication(file), values.project, values["dry-run"]);
  console.log(changes.join("\n") || "no tasks have schedules");
  if (values["dry-run"]) console.log("this was a dry run; nothing was changed");
}

const [command, ...args] = process.argv.slice(2);
try {
  if (process.argv.includes("--help") || process.argv.includes("-h")) console.log(USAGE);
  else if (command === "worker") await work(args);
  else if (command === "apply") await apply(args);
  else throw new UsageError("the command must be `worker` or `apply`");
} catch (error) {
  if (error instanceof UsageError) console.error(`relais-jobs: ${error.message}; see \`relais-jobs --help\``);
  else console.error(error instanceof RelaisError ? `relais-jobs: ${error.message}` : error);
  process.exitCode = error instanceof UsageError ? 2 : 1;
}
// The application may have opened connections that would keep this process alive.
process.exit();
