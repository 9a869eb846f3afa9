// Small components that all views use.

import type { ComponentChildren } from "preact";
import { useEffect, useRef } from "preact/hooks";
import { useSignal } from "@preact/signals";
import { now } from "../api/client";
import type { JobState, NodeStatus } from "../api/types";
import { Check, CircleDot, Minus, TriangleAlert, X } from "lucide-preact";
import { forPeople, moment, relative, progressShare, span } from "../format";
import { progressText } from "../copy_job";

export type Tone = "ok" | "warn" | "bad" | "busy" | "calm";

/** Stands in place of `succeeded` for a step that Relais has not seen succeed. */
export const MARKED = "marked as done";

const TONES: Record<string, Tone> = {
  succeeded: "ok",
  online: "ok",
  running: "busy",
  dispatched: "busy",
  queued: "calm",
  scheduled: "calm",
  blocked: "calm",
  retrying: "warn",
  waiting: "warn",
  failed: "bad",
  expired: "bad",
  cancelled: "calm",
  lost: "bad",
  timed_out: "bad",
  joining: "busy",
  suspect: "warn",
  limited: "warn",
  draining: "warn",
  offline: "bad",
  left: "calm",
  [MARKED]: "warn",
};

export function toneOf(word: string): Tone {
  return TONES[word] ?? "calm";
}

const TONE_ICONS = { ok: Check, warn: TriangleAlert, bad: X, busy: CircleDot, calm: Minus };

/** A word with a coloured icon. The word alone must be enough. */
export function Badge({ word, tone = toneOf(word) }: { word: string; tone?: Tone }) {
  const Icon = TONE_ICONS[tone];
  return (
    <span class={`badge ${tone}`}>
      <Icon />
      {word.replace("_", " ")}
    </span>
  );
}

export function StateBadge({ state }: { state: JobState | NodeStatus }) {
  return <Badge word={state} />;
}

/** The current time, updated every second. */
export function useNow(every = 1_000): number {
  const at = useSignal(now());
  useEffect(() => {
    const timer = setInterval(() => (at.value = now()), every);
    return () => clearInterval(timer);
  }, [every]);
  return at.value;
}

/** How long ago, or in how long; the whole time on hover. */
export function Ago({ at, tick = 1_000 }: { at: string | null | undefined; tick?: number }) {
  const time = useNow(tick);
  if (!at) return <span class="muted">–</span>;
  return (
    <time dateTime={at} title={moment(at)}>
      {relative(at, time)}
    </time>
  );
}

/** The duration of something that may still be running. */
export function Took({ from, to }: { from: string | null; to: string | null }) {
  const time = useNow();
  if (from === null) return <span class="muted">–</span>;
  return <span>{span((to === null ? time : Date.parse(to)) - Date.parse(from))}</span>;
}

/** A text of the API. What stands in backticks is code. */
export function Prose({ text }: { text: string }) {
  return (
    <>
      {forPeople(text)
        .split(/`([^`]+)`/)
        .map((part, place) => (place % 2 === 0 ? part : <code key={place}>{part}</code>))}
    </>
  );
}

export function Empty({ title, children }: { title: string; children?: ComponentChildren }) {
  return (
    <div class="empty">
      <p class="empty-title">{title}</p>
      {children}
    </div>
  );
}

export function Loading({ what }: { what: string }) {
  return (
    <p class="loading" role="status">
      <span class="spin" aria-hidden="true" />
      Loading {what}…
    </p>
  );
}

export function ErrorMessage({ what, onAgain }: { what: string; onAgain?: () => void }) {
  return (
    <div class="trouble" role="alert">
      <p>
        <Prose text={what} />
      </p>
      {onAgain && (
        <button type="button" onClick={onAgain}>
          Try again
        </button>
      )}
    </div>
  );
}

export function Panel({
  title,
  side,
  children,
  id,
}: {
  title: string;
  side?: ComponentChildren;
  children: ComponentChildren;
  id: string;
}) {
  return (
    <section class="panel" aria-labelledby={id}>
      <header>
        <h2 id={id}>{title}</h2>
        {side}
      </header>
      {children}
    </section>
  );
}

/** A table. If it is wider than the screen, it is scrolled, with the keyboard, too. On a narrow screen each row is a list
 * instead, with the names of the columns before the values. */
export function DataTable({ label, children }: { label: string; children: ComponentChildren }) {
  const box = useRef<HTMLDivElement>(null);
  useEffect(() => {
    const names = [...(box.current?.querySelectorAll("thead th") ?? [])].map((cell) => cell.textContent ?? "");
    for (const row of box.current?.querySelectorAll("tbody tr") ?? []) {
      [...row.children].forEach((cell, place) => cell.setAttribute("data-column", names[place] ?? ""));
    }
  });
  return (
    <div class="wide" role="region" aria-label={label} tabIndex={0} ref={box}>
      {children}
    </div>
  );
}

/** A bar with its share in words. */
export function Meter({ part, whole, label }: { part: number; whole: number; label: string }) {
  const share = whole === 0 ? 0 : Math.min(1, part / whole);
  return (
    <svg class="meter" viewBox="0 0 100 8" preserveAspectRatio="none" role="img" aria-label={label}>
      <rect class="meter-all" width="100" height="8" rx="4" />
      <rect class="meter-part" width={share * 100} height="8" rx="4" />
    </svg>
  );
}

/** The progress that a job reports: its text, with a bar if it names a share. */
export function Progress({ text: reported }: { text: string }) {
  const text = progressText(reported);
  const share = progressShare(text);
  return (
    <span class="progress">
      {share !== null && <Meter part={share} whole={1} label={`${Math.round(share * 100)} % done`} />}
      <span class="clip">{text}</span>
    </span>
  );
}

/** A line chart without axes. Unknown values are gaps. */
export function Sparkline({ samples, most, label }: { samples: (number | null)[]; most: number; label: string }) {
  const width = 120;
  const height = 28;
  const step = width / 59;
  const from = 60 - samples.length;
  let path = "";
  let pen = false;
  samples.forEach((value, place) => {
    if (value === null) {
      pen = false;
      return;
    }
    const x = ((from + place) * step).toFixed(1);
    const y = (height - 2 - (Math.min(value, most) / most) * (height - 4)).toFixed(1);
    path += `${pen ? "L" : "M"}${x} ${y}`;
    pen = true;
  });
  return (
    <svg class="spark" viewBox={`0 0 ${width} ${height}`} role="img" aria-label={label}>
      <path class="spark-floor" d={`M0 ${height - 1}H${width}`} />
      {path !== "" && <path class="spark-line" d={path} />}
    </svg>
  );
}
