// Finds what is left of a stopped handler's subprocesses. Aborting `sh -c "a | b"` only kills the shell, while `a` and `b`
// keep working.

import type { ChildProcess } from "node:child_process";
import { readdir, readFile } from "node:fs/promises";
import { setTimeout as sleep } from "node:timers/promises";

const CHECK_EVERY_MS = 200;

/** Resolves once the children have exited, and no subprocess in this process group has lost its parent. */
export async function waitForSubprocesses(children: readonly ChildProcess[]): Promise<void> {
  const isRunning = (child: ChildProcess): boolean =>
    child.pid !== undefined && child.exitCode === null && child.signalCode === null;
  // Without /proc, assume the worst. The worker kills the whole group after the grace period.
  while (children.some(isRunning) || (await hasOrphans().catch(() => true))) await sleep(CHECK_EVERY_MS);
}

async function hasOrphans(): Promise<boolean> {
  const parents = new Map<number, number>();
  for (const pid of (await readdir("/proc")).map(Number).filter(Number.isInteger)) {
    // A process may exit while the list is being read.
    const stat = await readFile(`/proc/${pid}/stat`, "latin1").catch(() => "");
    const [state, parent, group] = stat.slice(stat.lastIndexOf(")") + 2).split(" ");
    if (Number(group) === process.pid && state !== "Z") parents.set(pid, Number(parent));
  }
  return parents.entries().some(([pid, parent]) => pid !== process.pid && !parents.has(parent));
}
