// The steps of a run in their order, and the signs of their states.

import type { RunStep, RunSummary, StepSummary, Workflow, WorkflowRun } from "../../api/types";
import { MARKED } from "../../parts/widgets";

const SIGNS: Record<string, string> = {
  succeeded: "✓",
  failed: "✕",
  skipped: "–",
  cancelled: "⊘",
  waiting: "?",
  pending: "·",
  expired: "✕",
  blocked: "·",
  [MARKED]: "✎",
};

/** Each step comes after those that it needs. */
export function inOrder(run: WorkflowRun): [string, RunStep][] {
  return Object.entries(run.steps).sort(([, a], [, b]) => a.position - b.position);
}

/** With it, a state can be read without its colour. */
export function signOf(state: string): string {
  return SIGNS[state] ?? "…";
}

/** A step that a person has marked never looks like one that has succeeded. */
export function stateOf(step: RunStep | StepSummary): string {
  return step.marked_done ? MARKED : step.state;
}

/** A step can have the name of a property that every object has. */
export function stepOf(run: RunSummary, name: string): StepSummary | undefined {
  return Object.hasOwn(run.steps, name) ? run.steps[name] : undefined;
}

/** The steps of a workflow, each after those that it needs, and then the steps that only these runs have. */
export function stepNames(workflow: Workflow, runs: RunSummary[]): string[] {
  const written = (workflow.steps ?? {}) as Record<string, { needs?: string | string[] | Record<string, string> }>;
  const names = new Set<string>();
  const add = (name: string) => {
    if (names.has(name)) return;
    const needs = written[name]?.needs ?? [];
    const earlier = typeof needs === "string" || Array.isArray(needs) ? [needs].flat() : Object.keys(needs);
    earlier.forEach(add);
    names.add(name);
  };

  Object.keys(written).forEach(add);
  for (const run of runs) Object.keys(run.steps).forEach(add);
  return [...names];
}
