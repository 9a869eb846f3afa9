// The steps of a run in their order, and the signs of their states.

import type { RunStep, RunSummary, StepSummary, Workflow, WorkflowRun } from "../../api/types";
import { span } from "../../format";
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

/** A step as the graph draws it. */
export interface Box {
  /** The steps that it needs, with their conditions. */
  needs: Record<string, string>;
  /** Only the step of a run has a state. */
  state?: string;
  detail: string;
}

type Written = { needs?: string | string[] | Record<string, string> } & Record<string, unknown>;

const KINDS = [
  "run",
  "command",
  "http",
  "copy",
  "sql",
  "list",
  "delete",
  "message",
  "workflow",
  "wait",
  "task",
  "approval",
];

function needsOf({ needs = [] }: Written): Record<string, string> {
  const isPlain = typeof needs === "string" || Array.isArray(needs);
  return isPlain ? Object.fromEntries([needs].flat().map((name) => [name, "succeeded"])) : needs;
}

/** The steps of a workflow's definition, each after those that it needs. */
export function plannedSteps(workflow: Workflow): [string, Box][] {
  const written = new Map(Object.entries((workflow.steps ?? {}) as Record<string, Written>));
  const boxes = new Map<string, Box>();
  const add = (name: string) => {
    const step = written.get(name);
    if (step === undefined || boxes.has(name)) return;
    const needs = needsOf(step);
    Object.keys(needs).forEach(add);
    boxes.set(name, {
      needs,
      detail: `${KINDS.find((kind) => kind in step) ?? "job"}${"for_each" in step ? ", for each" : ""}`,
    });
  };

  [...written.keys()].forEach(add);
  return [...boxes];
}

export function boxOf(step: RunStep): Box {
  const state = stateOf(step);
  const items = step.items && `${step.items.succeeded}/${step.items.total}`;
  const figures = [span(step.duration_ms), items, step.attempts > 1 && `↻${step.attempts}`];
  return { needs: step.needs, state, detail: step.duration_ms === null ? state : figures.filter(Boolean).join(" ") };
}

/** The steps of a workflow, and then the steps that only these runs have. */
export function stepNames(workflow: Workflow, runs: RunSummary[]): string[] {
  const planned = plannedSteps(workflow).map(([name]) => name);
  return [...new Set([...planned, ...runs.flatMap((run) => Object.keys(run.steps))])];
}

/** The steps that a step needs, directly or through others. */
export function stepsBefore(run: WorkflowRun, name: string): Set<string> {
  const found = new Set(Object.keys(run.steps[name]?.needs ?? {}));
  // A set also visits what is added meanwhile.
  for (const earlier of found) Object.keys(run.steps[earlier]?.needs ?? {}).forEach((need) => found.add(need));
  return found;
}
