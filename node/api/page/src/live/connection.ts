// The page's one stream of events, and the state of that connection. The stream resumes after its last event. While the
// node does not respond, the page shows the age of its data.

import { signal } from "@preact/signals";
import { abandonRequests, RequestError, servedBy } from "../api/client";
import { follow } from "../api/stream";
import type { EventData } from "../api/types";

export type ConnectionState = "connecting" | "live" | "polling" | "lost" | "denied";

export interface ClusterEvent {
  name: string;
  data: EventData;
}

/** The node sends a keep-alive comment every 15 s. */
const SILENCE_MS = 20_000;
/** After this long without any response, the node isn't merely slow. */
const HUNG_MS = 10_000;
const RETRY_MS = [200, 500, 1_000, 2_000];
/** A node that keeps no journal sees no events; the page tries again after this time. */
const NO_EVENTS_MS = 10_000;

export const link = signal<ConnectionState>("connecting");
/** The time of the last response, by this machine's clock. */
export const lastResponseAt = signal(Date.now());
/** Since when requests get no response; `null` while they do. */
export const silentSince = signal<number | null>(null);

type Listener = (event: ClusterEvent) => void;
const listeners = new Set<Listener>();
let last: string | null = null;
let running: AbortController | null = null;

/** Calls `listener` for each event until the result is called. An event `reset` says that some were missed. */
export function listen(listener: Listener): () => void {
  listeners.add(listener);
  return () => void listeners.delete(listener);
}

/** Any response shows that the node is up. */
export function noteResponse(): void {
  lastResponseAt.value = Date.now();
  silentSince.value = null;
}

/** A request got no answer. */
export function noteNoResponse(): void {
  if (silentSince.peek() === null) silentSince.value = Date.now();
  else if (Date.now() - lastResponseAt.peek() > HUNG_MS) abandonRequests();
  if (link.peek() === "live" || link.peek() === "polling") link.value = "lost";
}

/** Opens the stream. Call it again when the token changes. */
export function connect(): void {
  running?.abort();
  running = new AbortController();
  void followEvents(running.signal);
}

async function followEvents(stop: AbortSignal): Promise<void> {
  let failures = 0;
  while (!stop.aborted) {
    let wait = RETRY_MS[Math.min(failures, RETRY_MS.length - 1)] ?? 1_000;
    failures += 1;
    try {
      await follow("v1/events", {
        last,
        silence: SILENCE_MS,
        signal: stop,
        onOpen: () => {
          failures = 0;
          link.value = "live";
          noteResponse();
          // The stream has no events from before it was opened.
          if (last === null) notify({ name: "reset", data: {} });
        },
        onBytes: noteResponse,
        onFrame: (frame) => {
          if (frame.id !== null) last = frame.id;
          notify({ name: frame.event, data: JSON.parse(frame.data) as EventData });
        },
      });
      link.value = "lost";
    } catch (error) {
      if (stop.aborted) return;
      wait = handleFailure(error, wait);
    }
    await new Promise((done) => setTimeout(done, wait));
  }
}

/** Sets the state after the stream has failed. Returns the time until the next try. */
function handleFailure(error: unknown, wait: number): number {
  if (!(error instanceof RequestError)) {
    link.value = "lost";
    return wait;
  }
  if (error.silent) {
    link.value = "lost";
    noteNoResponse();
    return wait;
  }
  noteResponse();
  if (error.status === 401 || error.status === 403) {
    link.value = "denied";
    return 5_000;
  }
  if (error.status === 400) last = null;
  const hasNoEvents = error.problem?.type === "urn:relais:problem:not-ready";
  link.value = hasNoEvents ? "polling" : "lost";
  return hasNoEvents ? NO_EVENTS_MS : wait;
}

function notify(event: ClusterEvent): void {
  for (const listener of listeners) listener(event);
}

/** Describes the state. `now` is by this machine's clock. */
export function describeConnection(state: ConnectionState, heard: number, now: number): string {
  const old = `${Math.max(0, Math.round((now - heard) / 1_000))} s old`;
  switch (state) {
    case "connecting":
      return "connecting";
    case "live":
      return now - heard > SILENCE_MS ? `no response for ${Math.round((now - heard) / 1_000)} s` : "live";
    case "polling":
      return "live, every 2 s";
    case "lost":
      return `reconnecting, ${old}`;
    case "denied":
      return "sign-in required";
  }
}

/** The name of the node that serves the page, as far as is known. */
export function servingNode(): string {
  return servedBy.value ?? "this node";
}
