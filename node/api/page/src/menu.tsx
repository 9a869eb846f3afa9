// The menu: people's work first, and the cluster second.

import { useSignal } from "@preact/signals";
import {
  Activity,
  ArrowRightLeft,
  Bell,
  CalendarClock,
  CirclePlay,
  Gauge,
  House,
  Layers,
  ListChecks,
  type LucideIcon,
  Menu as Bars,
  ScrollText,
  Server,
  Settings,
  Workflow,
} from "lucide-preact";
import { alertCount, useAlerts } from "./live/alerts";
import { count } from "./format";
import { mayOpen } from "./rights";
import { hrefOf, type View, where, type Where } from "./router";

type Entry = [view: View, label: string, icon: LucideIcon];

const WORK: Entry[] = [
  ["home", "Home", House],
  ["workflows", "Workflows", Workflow],
  ["runs", "Runs", CirclePlay],
  ["jobs", "Jobs", ListChecks],
  ["schedules", "Schedules", CalendarClock],
  ["services", "Services", Activity],
  ["alerts", "Alerts", Bell],
];
const CLUSTER: Entry[] = [
  ["cluster", "Overview", Gauge],
  ["nodes", "Nodes", Server],
  ["queues", "Queues", Layers],
  ["failovers", "Failovers", ArrowRightLeft],
  ["audit", "Audit", ScrollText],
  ["settings", "Settings", Settings],
];

/** The entry under which a view without one of its own belongs. */
const PARENTS: Partial<Record<Where["view"], View>> = {
  workflow: "workflows",
  cursors: "workflows",
  run: "runs",
  job: "jobs",
  submit: "jobs",
  failures: "jobs",
  output: "jobs",
  service: "services",
  node: "nodes",
};

export function Menu() {
  useAlerts(1);
  const { view: shown } = where.value;
  const current = PARENTS[shown] ?? shown;

  // On a phone, the entries are folded away.
  const isOpen = useSignal(false);
  const alerts = alertCount.value > 0 && <span class="count bad">{count(alertCount.value)}</span>;

  const link = ([view, label, Icon]: Entry) =>
    mayOpen(view) && (
      <li key={view}>
        <a
          href={hrefOf(view)}
          aria-current={current === view ? "page" : undefined}
          onClick={() => (isOpen.value = false)}
        >
          <Icon />
          {label}
          {view === "alerts" && alerts}
        </a>
      </li>
    );
  return (
    <nav class="side" aria-label="Views">
      <button type="button" class="quiet" aria-expanded={isOpen.value} onClick={() => (isOpen.value = !isOpen.value)}>
        <Bars /> Menu {!isOpen.value && alerts}
      </button>
      <div>
        <ul>{WORK.map(link)}</ul>
        <p id="menu-cluster">Cluster</p>
        <ul aria-labelledby="menu-cluster">{CLUSTER.map(link)}</ul>
      </div>
    </nav>
  );
}
