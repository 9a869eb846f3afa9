// Finds the line of output that explains an alert.

import { requestJson, requestText } from "../../api/client";
import type { Alert, WorkflowRun } from "../../api/types";
import { errorLine } from "../../live/log_text";

const STDERR_BYTES = 4_096;

/** The alert of a workflow is about the whole run, and its details name the failed step. */
async function failedJob({ job, whole, subject, details }: Alert, signal: AbortSignal): Promise<string | null> {
  if (subject !== "workflow" || job !== whole) return job;

  const step = details["step"];
  if (step === undefined) return null;

  const { steps } = await requestJson<WorkflowRun>(`v1/runs/${whole}?without_results=true`, { signal });
  return steps[step]?.job ?? null;
}

async function stderrOf(alert: Alert, signal: AbortSignal): Promise<string> {
  const job = await failedJob(alert, signal);
  return job === null ? "" : requestText(`v1/jobs/${job}/logs?stream=stderr&tail=${STDERR_BYTES}`, { signal });
}

export async function readErrorLine(path: string, signal: AbortSignal): Promise<string> {
  const alert = await requestJson<Alert>(path, { signal });
  if (!alert.output) return "";

  // An alert can outlive its job, and then its own copy of the output has to do.
  return errorLine(alert.output, await stderrOf(alert, signal).catch(() => ""));
}
