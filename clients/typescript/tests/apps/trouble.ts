import { execFile, execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { appendFileSync, existsSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";
import { Relais } from "../../src/index.ts";

const relais = new Relais({ retryFor: "2m" });

const note = (file: string, line: unknown = process.pid) => appendFileSync(file, `${line}\n`);

relais.onWorkerStop(async () => {
  await sleep(10);
  if (process.env.STOP_FILE) note(process.env.STOP_FILE);
});

/** Notes its process in `file`, and runs until `file`.go exists. */
export const wait = relais.task("wait", async (file: string, { signal }) => {
  note(file);
  while (!existsSync(`${file}.go`)) await sleep(20, undefined, { signal });
  return process.pid;
});

export const convert = relais.task("convert", async (file: string, { retries }) => {
  if (retries > 0) return;
  const child = spawn("sleep", ["600"]);
  note(file, child.pid);
  await once(child, "exit");
});

export const spin = relais.task("spin", (file: string) => {
  note(file);
  execFileSync("sleep", ["600"]);
});

/** Aborting this kills the shell, but not the pipeline, which notes its process id in `file`. */
export const pipe = relais.task("pipe", async ({ file, script }: { file: string; script: string }, { signal }) => {
  await promisify(execFile)("sh", ["-c", script, "sh", file], { signal });
});

export const crash = relais.task("crash", () => void process.kill(process.pid, "SIGKILL"));

export const forgetAwait = relais.task("forget-await", async (how: "reject" | "throw") => {
  if (how === "reject") void Promise.reject(new RangeError("nobody awaited this"));
  else await new Promise((resolve) => setTimeout(() => (setTimeout(resolve), JSON.parse("{"))));
});

export const late = relais.task("late", async (ms: number) => {
  await sleep(ms);
  return "done";
});
