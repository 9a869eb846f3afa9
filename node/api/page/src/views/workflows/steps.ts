// The steps of a run in their order, and the signs of their states.

import type { RunStep, WorkflowRun } from "../../api/types";

const SIGNS: Record<string, string> = { succeeded: "✓", failed: "✕", skipped: "–", cancelled: "⊘", waiting: "?", pending: "·" };

/** Each step comes after those that it needs. */
export function inOrder(run: WorkflowRun): [string, RunStep][] {
  return Object.entries(run.steps).sort(([, a], [, b]) => a.position - b.position);
}

/** With it, a state can be read without its colour. */
export function signOf(state: string): string {
  return SIGNS[state] ?? "…";
}
