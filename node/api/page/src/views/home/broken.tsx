// What is broken: the alerts, and the trouble for which there is none.

import type { FailurePage, Schedule, ServicePage, Workflow } from "../../api/types";
import { plural } from "../../format";
import { useAlerts } from "../../live/alerts";
import { cluster, nodes, queues } from "../../live/data";
import { useResource } from "../../live/resource";
import { Badge, ErrorMessage, Loading, Panel, Prose } from "../../parts/widgets";
import { hrefOf } from "../../router";
import { AlertTable } from "../alerts/table";
import { needsAttention } from "../schedules/runs";
import { isTroubled } from "../services/parts";
import { attention, isExplained } from "./attention";

const ALERTS_READ = 100;
const GROUPS_SHOWN = 5;
const ROWS_PER_GROUP = 2;
const OTHERS_SHOWN = 20;
const POLL_MS = 10_000;
/** The node reads all failed jobs of the day for an answer. */
const FAILURES_POLL_MS = 30_000;

interface Props {
  workflows: Workflow[] | undefined;
  schedules: Schedule[] | undefined;
  onChange: () => void;
}

export function Broken({ workflows, schedules, onChange }: Props) {
  const listed = useAlerts(ALERTS_READ);
  const services = useResource<ServicePage>("v1/services?consistency=local", ["service.", "reset"], POLL_MS);
  const page = listed.value.value;
  const alerts = page?.alerts ?? [];

  const others = attention(
    cluster.value,
    nodes.value?.filter((row) => !alerts.some((one) => one.group === `node/${row.name}`)) ?? [],
    queues.value ?? [],
    schedules?.filter((row) => needsAttention(row) && !isExplained("schedule", row, alerts)),
    workflows?.filter((row) => needsAttention(row) && !isExplained("workflow", row, alerts)),
    services.value.value?.services.filter((row) => isTroubled(row) && !isExplained("service", row, alerts)),
  );
  const error = listed.error.value ?? services.error.value;
  const isKnown = page !== null && workflows !== undefined && schedules !== undefined && services.value.value !== null;
  const changed = () => {
    listed.again();
    onChange();
  };

  const hidden = new Set(alerts.map(({ group }) => group)).size - GROUPS_SHOWN;
  const allAlerts = page !== null && page.total > 0 && (
    <a href={hrefOf("alerts")}>View {plural(page.total, "alert")}</a>
  );
  return (
    <Panel title="Needs attention" id="attention" side={allAlerts}>
      {error !== null && <ErrorMessage what={error} onAgain={changed} />}
      {error === null && !isKnown && <Loading what="alerts" />}
      {error === null && isKnown && alerts.length + others.length === 0 && (
        <p class="fine">No open alerts or blocked queues.</p>
      )}
      <ul class="attention">
        {others.slice(0, OTHERS_SHOWN).map((one) => (
          <li key={one.text}>
            <Badge word={one.word} tone={one.tone} />
            <span>
              <Prose text={one.text} />
            </span>
            {one.href && <a href={one.href}>{one.link}</a>}
          </li>
        ))}
        {others.length > OTHERS_SHOWN && (
          <li class="muted">and {plural(others.length - OTHERS_SHOWN, "more problem")}</li>
        )}
      </ul>
      {alerts.length > 0 && (
        <AlertTable alerts={alerts} groupsMax={GROUPS_SHOWN} rowsMax={ROWS_PER_GROUP} onChange={changed} />
      )}
      {hidden > 0 && (
        <p class="note">
          <a href={hrefOf("alerts")}>
            More alerts for {plural(hidden, "other workflow or queue", "other workflows or queues")}
          </a>
        </p>
      )}
      <FailedJobs />
    </Panel>
  );
}

/** A single job has an alert only if it has a channel, so the failures of all jobs get one line. */
function FailedJobs() {
  const { value } = useResource<FailurePage>(
    "v1/jobs:failures?since=24h&limit=100&consistency=local",
    ["job.failed", "reset"],
    FAILURES_POLL_MS,
    { debounceMs: 5_000 },
  );

  const largest = value.value?.groups[0];
  if (value.value === null || largest === undefined) return null;
  const { groups, more_groups, truncated } = value.value;
  const failed = groups.reduce((sum, group) => sum + group.count, 0);

  return (
    <p class="failed-jobs" id="failures">
      <a href={hrefOf("failures", { since: "24h" })}>
        {(truncated || more_groups > 0) && "More than "}
        {plural(failed, "job")} failed in the last 24 hours
      </a>
      <span class="muted clip">
        {groups.length > 1 && "Most common: "}
        {largest.name}: <Prose text={largest.error_line ?? largest.error} />
      </span>
    </p>
  );
}
