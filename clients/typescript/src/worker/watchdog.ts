// A thread in each task process. It kills the process and its subprocesses if the worker dies, or freezes until a lease
// ends, because the jobs are then retried elsewhere. It works even while a handler blocks the event loop.

import { Socket } from "node:net";
import { createInterface } from "node:readline";
import { WATCHDOG_FD } from "./channel.ts";
import { now } from "./clock.ts";

function killProcessGroup(): void {
  process.kill(-process.pid, "SIGKILL");
}

let timer: NodeJS.Timeout | undefined;
createInterface(new Socket({ fd: WATCHDOG_FD }))
  .on("line", (line) => {
    clearTimeout(timer);
    const leftMs = Number(line) - now();
    if (leftMs < Infinity) timer = setTimeout(killProcessGroup, Math.max(0, leftMs));
  })
  .on("error", killProcessGroup)
  .on("close", killProcessGroup);
