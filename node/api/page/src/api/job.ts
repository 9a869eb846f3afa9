// A job as the API sends it, with its users' JSON unchanged. Pure.

import { items, members } from "../json";
import type { ExactJob, Job } from "./types";

function unlessNull(text: string | undefined): string | null {
  return text === undefined || text === "null" ? null : text;
}

/** Reads the response for a job. */
export function readJob(text: string): ExactJob {
  const exact = members(text);
  const array = unlessNull(exact.get("array"));
  return {
    ...(JSON.parse(text) as Job),
    exact: {
      payload: exact.get("payload") ?? "null",
      metadata: exact.get("metadata") ?? "{}",
      result: unlessNull(exact.get("result")),
      input: array === null ? null : unlessNull(members(array).get("input")),
    },
  };
}

/** The arguments in the payload of a task, as in a call: `7, copy=true`. */
export function argumentsOf(payload: string): string {
  const fields = members(payload);
  const named = [...members(fields.get("kwargs") ?? "{}")].map(([name, value]) => `${name}=${value}`);
  return [...items(fields.get("args") ?? "[]"), ...named].join(", ");
}
