// The CPU usage of each node since the page was opened, for the small charts of the node table.

import type { NodeRow } from "../api/types";
import { isReporting, nodes } from "./data";

const STEP_MS = 2_000;
const SAMPLES = 60;

/** One sample for each reading of the node table; `null` while a node was not heard. */
export const load = new Map<string, (number | null)[]>();

function sample(rows: NodeRow[]): void {
  for (const row of rows) {
    const samples = load.get(row.name) ?? [];
    samples.push(isReporting(row) ? row.cpu_percent : null);
    if (samples.length > SAMPLES) samples.shift();
    load.set(row.name, samples);
  }
}

export function startLoad(): void {
  let sampledAt = 0;
  nodes.subscribe((rows) => {
    if (rows === null || Date.now() - sampledAt < STEP_MS * 0.8) return;
    sampledAt = Date.now();
    sample(rows);
  });
}
