// The conformance suite's application in TypeScript. tasks.py is the same application in Python.
//
// `node tasks.ts TASK CALLS` submits a task once for each of the JSON inputs in CALLS, and prints the results.

import { appendFileSync, existsSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { Relais } from "../typescript/src/index.ts";

const relais = new Relais({ retryFor: "2m" });

function note(file: string, event: string): void {
  appendFileSync(file, `${event} ${process.pid}\n`);
}

relais.task("record", async (file: string) => {
  note(file, "start");
  await sleep(20);
  return file;
});

relais.task("wait", async (file: string, { signal }) => {
  note(file, "start");
  try {
    while (!existsSync(`${file}.go`)) await sleep(50, undefined, { signal });
    note(file, "end");
  } finally {
    if (signal.aborted) note(file, "stopped");
  }
});

relais.task("ignore", async (file: string) => {
  note(file, "start");
  while (!existsSync(`${file}.go`)) await sleep(50);
});

relais.task("block", (file: string) => {
  note(file, "start");
  const cell = new Int32Array(new SharedArrayBuffer(4));
  while (!existsSync(`${file}.go`)) Atomics.wait(cell, 0, 0, 50);
  note(file, "end");
});

relais.task("echo", (value: unknown) => value);

relais.task("greet", ({ greeting, name }: { greeting: string; name: string }) => `${greeting}, ${name}`);

if (import.meta.main) {
  const [name, calls] = process.argv.slice(2) as [string, string];
  const task = relais.remote<unknown>(name, { spread: name === "greet" });

  const jobs = [];
  for (const input of JSON.parse(calls) as unknown[]) {
    jobs.push(await task.submit(input));
    await sleep(10);
  }
  console.log(JSON.stringify(await Promise.all(jobs.map((job) => job.result()))));
}
