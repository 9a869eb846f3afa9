import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { existsSync, mkdtempDisposableSync, readFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import type { Job } from "../src/index.ts";

export const CLI = join(import.meta.dirname, "../src/cli.ts");

export const app = (name: string) => join(import.meta.dirname, "apps", name);

export const temporaryDirectory = () => mkdtempDisposableSync(join(tmpdir(), "relais-test-"));

export const linesOf = (file: string) => (existsSync(file) ? readFileSync(file, "utf8").split("\n").slice(0, -1) : []);

export async function until<T>(what: string, look: () => T | Promise<T>) {
  const deadline = performance.now() + 120_000;
  while (true) {
    const seen = await look();
    if (seen) return seen;
    assert(performance.now() < deadline, `timed out waiting for ${what}`);
    await sleep(30);
  }
}

export function isAlive(pid: number) {
  try {
    return !readFileSync(`/proc/${pid}/stat`, "utf8").includes(") Z ");
  } catch {
    return false;
  }
}

export function runNode(args: string[], env: Record<string, string> = {}) {
  return new Promise<{ code: unknown; text: string }>((resolve) => {
    execFile(process.execPath, args, { env: { ...process.env, ...env } }, (error, stdout, stderr) => {
      resolve({ code: error?.code ?? 0, text: stdout + stderr });
    });
  });
}

/** Leaves out the attempts that a worker returned without starting them, as it does on a very busy machine. */
export async function outcomesOf(job: Job) {
  const { attempts } = await job.info();
  return attempts.map(({ outcome }) => outcome ?? "running").filter((outcome) => outcome !== "cancelled");
}
