// Alerts as a table: the work, the cause, the age and one action, grouped by workflow.

import { useSignal } from "@preact/signals";
import { requestJson } from "../../api/client";
import type { Alert, WorkflowRun } from "../../api/types";
import { count } from "../../format";
import { done } from "../../parts/dialogs";
import { Ago, Badge, DataTable, Prose } from "../../parts/widgets";
import { may, mayAnswer, mayEverywhere } from "../../rights";
import { answer } from "../workflows/answer";
import { dismiss, dismissGroup, inWords, silence } from "./actions";
import { hrefOfAlert, hrefOfGroup } from "./links";

const TICK_MS = 5_000;

interface Props {
  alerts: Alert[];
  groupsMax?: number;
  /** Of each group, so many alerts are shown at first. */
  rowsMax: number;
  onChange: () => void;
}

function mayChange({ queue }: Alert): boolean {
  return queue ? may("operate", queue) : mayEverywhere("operate");
}

/** Names the work within its group. */
function workOf({ work, step, local_time, job_name, node, local_summary }: Alert): string {
  const run = local_time ? `for ${local_time}` : "";
  switch (work) {
    case "run":
    case "scheduled_runs":
      return step ? `Step ${step} ${run}` : `Run ${run}`;
    case "approval":
      return `Approval${step ? ` of step ${step}` : ""} ${run}`;
    case "job":
      return `Job ${job_name ?? ""}`;
    case "on_node":
      return `${job_name ? `Job ${job_name}` : "Run"} on ${node}`;
    default:
      return local_summary.charAt(0).toUpperCase() + local_summary.slice(1);
  }
}

/** Failures come before questions, and the newest first. */
function grouped(alerts: Alert[]): Alert[][] {
  const isWaiting = (alert: Alert) => Number(alert.event === "waiting");
  const groups = new Map<string, Alert[]>();
  for (const alert of alerts.toReversed().toSorted((a, b) => isWaiting(a) - isWaiting(b))) {
    groups.set(alert.group, [...(groups.get(alert.group) ?? []), alert]);
  }
  return [...groups.values()];
}

export function AlertTable({ alerts, groupsMax, rowsMax, onChange }: Props) {
  return (
    <DataTable label="Open alerts">
      <table class="alerts">
        <thead>
          <tr>
            <th scope="col">Source</th>
            <th scope="col">Alert</th>
            <th scope="col">Cause</th>
            <th scope="col">Since</th>
            <th scope="col">
              <span class="offscreen">Action</span>
            </th>
          </tr>
        </thead>
        {grouped(alerts)
          .slice(0, groupsMax)
          .map((group) => (
            <Group key={group[0]?.group} alerts={group} rowsMax={rowsMax} onChange={onChange} />
          ))}
      </table>
    </DataTable>
  );
}

function AnswerButtons({ alert, onChange }: { alert: Alert; onChange: () => void }) {
  const { work, whole, step, queue, summary } = alert;
  if (work !== "approval" || !whole || !step || !may("run", ...(queue ? [queue] : []))) return null;

  const ask = async (verb: "Approve" | "Reject") => {
    const run = await requestJson<WorkflowRun>(`v1/runs/${whole}?without_results=true`);
    const approval = run.steps[step]?.approval;
    if (approval && !mayAnswer(approval)) throw new Error("You aren't an approver for this step.");
    answer(run, step, verb, onChange);
    return null;
  };
  return (
    <>
      <button
        type="button"
        class="primary"
        aria-label={`Approve: ${summary}`}
        onClick={() => void done(() => ask("Approve"))}
      >
        Approve
      </button>
      <button type="button" aria-label={`Reject: ${summary}`} onClick={() => void done(() => ask("Reject"))}>
        Reject
      </button>
    </>
  );
}

function Group({ alerts, rowsMax, onChange }: Props) {
  const showsAll = useSignal(false);
  const [first] = alerts;
  if (first === undefined) return null;
  const shown = showsAll.value ? alerts : alerts.slice(0, rowsMax);
  const more = first.group_total - shown.length;

  return (
    <tbody>
      {shown.map((alert) => (
        <tr key={alert.id}>
          {alert === first ? <GroupName alert={alert} onChange={onChange} /> : <td />}
          <td class="alert-work">
            <a href={hrefOfAlert(alert)}>
              <Prose text={workOf(alert)} />
            </a>
            {alert.params && <small>{alert.params}</small>}
          </td>
          <td class="alert-cause">
            <div>
              <Badge word={alert.event} tone={alert.event === "waiting" ? "warn" : "bad"} />{" "}
              <Prose text={alert.error.trim().split("\n", 1).join()} />
            </div>
            {alert.error_line && !alert.error.startsWith(alert.error_line) && (
              <small class="mono call error-line">{alert.error_line}</small>
            )}
          </td>
          <td class="when">
            <Ago at={alert.since} tick={TICK_MS} />
            {alert.count > 1 && <small>{count(alert.count)} times</small>}
          </td>
          <td class="acts">
            <AnswerButtons alert={alert} onChange={onChange} />
            {mayChange(alert) && (
              <button
                type="button"
                aria-label={`Dismiss: ${alert.summary}`}
                onClick={() => dismiss(alert.local_summary, [alert.id], onChange)}
              >
                Dismiss
              </button>
            )}
          </td>
        </tr>
      ))}
      {first.group_total > rowsMax && (
        <tr>
          <td />
          <td colSpan={4} class="alert-more">
            {more > 0 && shown.length < alerts.length && (
              <button type="button" class="as-link" onClick={() => (showsAll.value = true)}>
                Show {count(more)} more
              </button>
            )}
            {more > 0 && shown.length === alerts.length && <span class="muted">and {count(more)} more</span>}
            {mayChange(first) && (
              <button type="button" class="as-link" onClick={() => dismissGroup(first.group, onChange)}>
                Dismiss all for {inWords(first.group)}
              </button>
            )}
          </td>
        </tr>
      )}
    </tbody>
  );
}

function GroupName({ alert, onChange }: { alert: Alert; onChange: () => void }) {
  const [kind, name] = alert.group.split("/");
  const canSilence =
    name !== undefined && alert.channels.length > 0 && alert.silenced_until === null && mayChange(alert);
  return (
    <th scope="rowgroup">
      <a href={hrefOfGroup(alert)}>{name ?? kind}</a>
      <small>
        {name !== undefined && kind}
        {alert.silenced_until !== null && " · silenced"}
        {canSilence && (
          <>
            {" "}
            ·{" "}
            <button
              type="button"
              class="as-link"
              aria-label={`Silence ${inWords(alert.group)}`}
              onClick={() => silence(alert.group, onChange)}
            >
              silence
            </button>
          </>
        )}
      </small>
    </th>
  );
}
