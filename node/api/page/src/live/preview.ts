// Cron expressions in the words of the API.

import { ask, Failed } from "../api/client";
import type { SchedulePreview } from "../api/types";

/** Whether the node can preview schedules. Nodes of earlier versions can't. */
let isKnown = true;

/** Asks for the preview; `null` if the node can't make any. Fails if the expression or the time zone is invalid. */
export async function preview(cron: string, timeZone: string, signal: AbortSignal): Promise<SchedulePreview | null> {
  if (!isKnown) return null;
  try {
    return await ask<SchedulePreview>("v1/schedules:preview", { method: "POST", body: { cron, time_zone: timeZone }, signal });
  } catch (error) {
    if (!(error instanceof Failed) || (error.status !== 404 && error.status !== 405)) throw error;
    isKnown = false;
    return null;
  }
}
