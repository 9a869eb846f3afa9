// Workflows and schedules in one form, for the views that treat them alike.

import type { Run, Schedule, Workflow } from "../../api/types";
import { hrefOf, hrefOfWorkflow, hrefOfWorkflowRun } from "../../router";
import { hrefOfRun } from "../schedules/runs";
import { recentRuns } from "../workflows/history";

export interface PastRun extends Run {
  href: string;
}

export interface Work {
  name: string;
  href: string;
  /** Its last runs, newest first. */
  runs: PastRun[];
  next: string[];
  /** Its times in words. */
  times: string;
}

export function allWork(workflows: Workflow[], schedules: Schedule[]): Work[] {
  const ofWorkflows = workflows.map((workflow) => {
    const { name, next, times } = workflow;
    const href = hrefOfWorkflow(name);
    const linked = recentRuns(workflow).map((run) => ({
      ...run,
      href: run.job ? hrefOfWorkflowRun(run.job) : href,
    }));
    return { name, href, runs: linked, next, times };
  });
  const ofSchedules = schedules.map(({ name, runs, next, description }) => {
    const href = hrefOf("schedules", { name });
    const linked = runs.map((run) => ({ ...run, href: run.job ? hrefOfRun(run.job) : href }));
    return { name, href, runs: linked, next, times: description };
  });
  return [...ofWorkflows, ...ofSchedules];
}
