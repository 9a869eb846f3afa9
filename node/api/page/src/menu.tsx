// The menu: people's work first, and the cluster second.

import { alertCount, useAlerts } from "./live/alerts";
import { count } from "./format";
import { mayOpen } from "./rights";
import { hrefOf, type View, where, type Where } from "./router";

type Entry = [view: View, label: string];

const WORK: Entry[] = [
  ["home", "Home"],
  ["workflows", "Workflows"],
  ["runs", "Runs"],
  ["jobs", "Jobs"],
  ["schedules", "Schedules"],
  ["services", "Services"],
  ["alerts", "Alerts"],
];
const CLUSTER: Entry[] = [
  ["cluster", "Overview"],
  ["nodes", "Nodes"],
  ["queues", "Queues"],
  ["failovers", "Failovers"],
  ["audit", "Audit"],
  ["settings", "Settings"],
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

  const link = ([view, label]: Entry) =>
    mayOpen(view) && (
      <li key={view}>
        <a href={hrefOf(view)} aria-current={current === view ? "page" : undefined}>
          {label}
          {view === "alerts" && alertCount.value > 0 && <span class="count bad">{count(alertCount.value)}</span>}
        </a>
      </li>
    );
  return (
    <nav class="side" aria-label="Views">
      <div>
        <ul>{WORK.map(link)}</ul>
        <p id="menu-cluster">Cluster</p>
        <ul aria-labelledby="menu-cluster">{CLUSTER.map(link)}</ul>
      </div>
    </nav>
  );
}
