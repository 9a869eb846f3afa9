// Reports the worker's status to its service manager: a Relais node, systemd or PM2.

import { execFile } from "node:child_process";
import { once } from "node:events";
import { connect } from "node:net";
import { promisify } from "node:util";
import { log } from "./log.ts";

export function notifyReady(): void {
  if (process.connected) process.send?.("ready");
  void notify("READY=1");
}

export function notifyDraining(): void {
  // The second assignment lets a node start the worker's replacement at once.
  void notify("STOPPING=1", "X_RELAIS_DRAINING=1");
}

async function notify(...assignments: string[]): Promise<void> {
  const address = process.env.NOTIFY_SOCKET;
  if (!address) return;

  try {
    // Node.js has no Unix datagram sockets. A Relais node also accepts a stream, but systemd needs its own tool.
    if (address.startsWith("@relais/"))
      await once(connect(`\0${address.slice(1)}`).end(assignments.join("\n")), "finish");
    else await promisify(execFile)("systemd-notify", assignments);
  } catch (error) {
    log("WARNING", `can't send ${assignments[0]} to NOTIFY_SOCKET: ${(error as Error).message}`);
  }
}
