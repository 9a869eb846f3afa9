// The open alerts. Each view that reads them also updates their number in the menu.

import { signal } from "@preact/signals";
import { requestJson } from "../api/client";
import type { AlertPage } from "../api/types";
import { type Resource, useResource } from "./resource";

const POLL_MS = 10_000;
const DEBOUNCE_MS = 1_000;

export const alertCount = signal(0);

async function read(path: string, stop: AbortSignal): Promise<AlertPage> {
  const page = await requestJson<AlertPage>(path, { signal: stop });
  alertCount.value = page.total;
  return page;
}

export function useAlerts(limit: number): Resource<AlertPage> {
  return useResource(`v1/alerts?limit=${limit}&consistency=local`, ["job.failed", "reset"], POLL_MS, {
    read,
    debounceMs: DEBOUNCE_MS,
  });
}
