// The keyboard: `/` searches, `?` lists the keys, `g` and a letter open a view, `j` and `k` move in a list.

import { signal } from "@preact/signals";
import { go, hrefOf, type View } from "./router";
import { keysOn } from "./theme";

export const VIEW_KEYS: readonly [string, View, string][] = [
  ["h", "home", "Home"],
  ["w", "workflows", "Workflows"],
  ["r", "runs", "Runs"],
  ["j", "jobs", "Jobs"],
  ["s", "schedules", "Schedules"],
  ["v", "services", "Services"],
  ["l", "alerts", "Alerts"],
  ["o", "cluster", "Cluster overview"],
  ["n", "nodes", "Nodes"],
  ["q", "queues", "Queues"],
  ["f", "failovers", "Failovers"],
  ["a", "audit", "Audit"],
  ["t", "settings", "Settings"],
  ["c", "submit", "Submit a job"],
];

export const helpShown = signal(false);

const CHORD_MS = 1_500;
let goneAt = -Infinity;

function isTyping(target: EventTarget | null): boolean {
  return target instanceof HTMLElement && (target.matches("input, textarea, select") || target.isContentEditable);
}

function walk(step: number): void {
  const rows = [...document.querySelectorAll<HTMLAnchorElement>("[data-row] a[data-main]")];
  const at = rows.findIndex((row) => row === document.activeElement);
  const next = rows[at < 0 ? 0 : Math.min(rows.length - 1, Math.max(0, at + step))];
  next?.focus();
  next?.scrollIntoView({ block: "nearest" });
}

function pressed(event: KeyboardEvent): void {
  if (event.ctrlKey || event.metaKey || event.altKey || isTyping(event.target) || !keysOn.peek()) return;
  if (document.querySelector("dialog[open]") !== null) return;
  const chord = event.timeStamp - goneAt < CHORD_MS;
  goneAt = -Infinity;
  const goal = chord ? VIEW_KEYS.find(([key]) => key === event.key) : undefined;
  if (goal !== undefined) go(hrefOf(goal[1]));
  else if (event.key === "g") goneAt = event.timeStamp;
  else if (event.key === "/") document.getElementById("search")?.focus();
  else if (event.key === "?") helpShown.value = true;
  else if (event.key === "j") walk(1);
  else if (event.key === "k") walk(-1);
  else return;
  event.preventDefault();
}

export function startKeys(): void {
  document.addEventListener("keydown", pressed);
}
