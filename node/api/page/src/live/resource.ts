// An object of the API that one view shows. It is read when the view opens, and again after a matching event.

import { type Signal, useSignal } from "@preact/signals";
import { useEffect } from "preact/hooks";
import { RequestError, requestJson, errorText, token } from "../api/client";
import { listen } from "./connection";

export interface Resource<T> {
  value: Signal<T | null>;
  error: Signal<string | null>;
  /** The `code` of the problem behind `error`, if it has one. */
  errorCode: Signal<string | undefined>;
  again: () => void;
}

const DEBOUNCE_MS = 300;
/** Polls wait so long for an open request. On a slow node they would otherwise use up the connections of the browser. */
const PATIENCE_MS = 30_000;

export interface ResourceOptions<T> {
  /** How to read it, if not by a plain request. */
  read?: (path: string, signal: AbortSignal) => Promise<T>;
  /** How long to wait after an event: others may follow. */
  debounceMs?: number;
}

export function useResource<T>(
  path: string,
  events: string[],
  everyMs: number,
  { read: own, debounceMs = DEBOUNCE_MS }: ResourceOptions<T> = {},
): Resource<T> {
  const value = useSignal<T | null>(null);
  const error = useSignal<string | null>(null);
  const errorCode = useSignal<string | undefined>(undefined);
  const turn = useSignal(0);
  // Another token may see other things.
  useEffect(() => {
    value.value = null;
    error.value = null;
  }, [token.value]);
  useEffect(() => {
    const stop = new AbortController();
    let timer: ReturnType<typeof setTimeout> | undefined;
    let awaitedUntil = 0;
    let started = 0;
    let shown = 0;
    const read = async () => {
      timer = undefined;
      awaitedUntil = Date.now() + PATIENCE_MS;
      const number = ++started;
      // A slow response mustn't replace a newer one.
      const isOutdated = () => stop.signal.aborted || number < shown;
      try {
        const fresh = await (own === undefined
          ? requestJson<T>(path, { signal: stop.signal })
          : own(path, stop.signal));
        if (isOutdated()) return;
        value.value = fresh;
        error.value = null;
      } catch (thrown) {
        if (isOutdated()) return;
        const failure = thrown instanceof RequestError ? thrown : null;
        // After any other failure the last value stays, and so do the forms that were opened from it.
        if (failure?.status === 404) value.value = null;
        errorCode.value = failure?.problem?.code;
        error.value = errorText(thrown);
      } finally {
        if (number === started) awaitedUntil = 0;
      }
      shown = number;
    };
    const unsubscribe = listen(({ name }) => {
      if (events.some((start) => name.startsWith(start))) timer ??= setTimeout(read, debounceMs);
    });
    const poll = setInterval(() => {
      if (!document.hidden && Date.now() >= awaitedUntil) void read();
    }, everyMs);
    void read();
    return () => {
      stop.abort();
      clearTimeout(timer);
      clearInterval(poll);
      unsubscribe();
    };
  }, [path, turn.value, token.value]);
  return { value, error, errorCode, again: () => (turn.value += 1) };
}
