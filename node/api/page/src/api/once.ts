// Requests that start work. Repeating one after a lost response must not start the work twice.

import { write } from "../json";
import { RequestError, requestJson } from "./client";

/** The idempotency keys of the requests whose outcome is unknown, by path and body. */
const unanswered = new Map<string, string>();

/** `crypto.randomUUID` is missing on pages that use plain HTTP. */
function newKey(): string {
  return crypto.getRandomValues(new Uint32Array(4)).join("-");
}

export async function postOnce<T>(path: string, body?: Record<string, unknown>): Promise<T> {
  if (body?.["idempotency_key"]) return requestJson<T>(path, { method: "POST", body });

  const request = `${path} ${write(body)}`;
  const key = unanswered.get(request) ?? newKey();
  unanswered.set(request, key);
  try {
    const answer = await requestJson<T>(path, { method: "POST", body, headers: { "Idempotency-Key": key } });
    unanswered.delete(request);
    return answer;
  } catch (error) {
    // The key stays, even after a rejection, because an earlier try with this key may have been accepted.
    if (!(error instanceof RequestError) || !error.silent) throw error;
    throw new RequestError("The node didn't respond. You can try again; the work won't start twice.", 0, null);
  }
}
