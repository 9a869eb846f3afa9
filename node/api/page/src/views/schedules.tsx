// The schedules, one in each row: how it fares, its last runs, its next time, and the actions on it.

import { useSignal } from "@preact/signals";
import { Pause, Play } from "lucide-preact";
import { requestJson } from "../api/client";
import type { GroupSubmitted, Job, Schedule, WorkflowPage } from "../api/types";
import { count, plural } from "../format";
import { useResource } from "../live/resource";
import { confirmed, done, onSingleClick, showNotice } from "../parts/dialogs";
import { Lacks } from "../parts/lacks";
import { Ago, Badge, DataTable, Empty, ErrorMessage, Loading } from "../parts/widgets";
import { may, mayDescribe } from "../rights";
import { go, hrefOf, swap, where } from "../router";
import { Details } from "./schedules/details";
import { pathOf, ScheduleForm } from "./schedules/form";
import { hrefOfRun, needsAttention, STATUS_TONE, Strip } from "./schedules/runs";
import { WorkflowTable } from "./workflows/table";
import { postOnce } from "../api/once";

/** The end of a run is no event of its schedule. */
const POLL_MS = 5_000;
/** So many rows are shown at first, and added with each click. */
const ROWS_STEP = 250;
const TICK_MS = 5_000;

/** Those that need attention come first, the worst at the top. */
function rank(row: Schedule): number {
  return STATUS_TONE[row.status] === "bad" ? 0 : needsAttention(row) ? 1 : 2;
}

/** The form has its own address, so that Back and the menu lead to the list. */
export function Schedules() {
  const { query } = where.value;
  const edited = query.get("edit");
  if (edited === null && !query.has("new")) return <List />;

  const close = () => go(hrefOf("schedules", { name: query.get("name") ?? "" }));
  return <ScheduleForm key={edited} name={edited} onClose={close} />;
}

function openForm(target: { edit: string } | { new: string }): void {
  go(hrefOf("schedules", { name: where.peek().query.get("name") ?? "", ...target }));
}

function List() {
  const limit = useSignal(ROWS_STEP);
  const { value, error, again } = useResource<{ schedules: Schedule[] }>(
    "v1/schedules?consistency=local",
    ["schedule.", "reset"],
    POLL_MS,
    { debounceMs: 1_000 },
  );
  const workflows = useResource<WorkflowPage>("v1/workflows?consistency=local", ["schedule.", "reset"], POLL_MS, {
    debounceMs: 1_000,
  });
  if (value.value === null)
    return error.value === null ? <Loading what="schedules" /> : <ErrorMessage what={error.value} onAgain={again} />;
  const all = value.value.schedules;
  const name = where.value.query.get("name") ?? "";
  const matches = (row: { name: string }) => row.name.includes(name.trim().toLowerCase());
  const rows = all.filter(matches).sort((a, b) => rank(a) - rank(b));
  const scheduled = workflows.value.value?.workflows.filter(hasSchedule) ?? [];
  const workflowRows = scheduled.filter(matches);
  const total = all.length + scheduled.length;
  const troubled = [...all, ...scheduled].filter(needsAttention).length;
  return (
    <>
      <div class="bar">
        <p class="figure">
          {total > 0 && plural(total, "schedule")}
          {troubled > 0 && `, ${count(troubled)} ${troubled === 1 ? "needs" : "need"} attention`}
        </p>
        <div class="buttons">
          {total > 0 && (
            <input
              type="search"
              aria-label="Search schedules"
              placeholder="Search schedules"
              value={name}
              onInput={(event) =>
                swap(new URLSearchParams(event.currentTarget.value === "" ? {} : { name: event.currentTarget.value }))
              }
            />
          )}
          {may("submit") && (
            <button type="button" class="primary" onClick={() => openForm({ new: "true" })}>
              New schedule
            </button>
          )}
        </div>
      </div>
      {error.value && <ErrorMessage what={error.value} onAgain={again} />}
      {total === 0 && (
        <Empty title="No schedules yet">
          <p>
            A schedule runs a job at regular times. Click <b>New schedule</b>, or import your cron jobs with{" "}
            <code>relais import crontab</code>.
          </p>
        </Empty>
      )}
      {total > 0 && rows.length + workflowRows.length === 0 && <Empty title="No matching schedules" />}
      {rows.length > 0 && (
        <DataTable label="Schedules">
          <table class="schedules">
            <thead>
              <tr>
                <th scope="col">Schedule</th>
                <th scope="col">Status</th>
                <th scope="col">Recent runs</th>
                <th scope="col">Last success</th>
                <th scope="col">Next run</th>
                <th scope="col">
                  <span class="offscreen">Actions</span>
                </th>
              </tr>
            </thead>
            <tbody>
              {rows.slice(0, limit.value).map((row) => (
                <Row key={row.name} row={row} onChange={again} onEdit={() => openForm({ edit: row.name })} />
              ))}
            </tbody>
          </table>
        </DataTable>
      )}
      {rows.length > limit.value && (
        <p class="note">
          <button type="button" onClick={() => (limit.value += ROWS_STEP)}>
            Show more
          </button>
        </p>
      )}
      {workflows.error.value && <ErrorMessage what={workflows.error.value} onAgain={workflows.again} />}
      {workflowRows.length > 0 && (
        <>
          <h2 class="section">Scheduled workflows</h2>
          <WorkflowTable label="Scheduled workflows" rows={workflowRows} onChange={workflows.again} />
        </>
      )}
    </>
  );
}

function hasSchedule({ on }: { on?: unknown }): boolean {
  return Boolean((on as { schedule?: unknown } | null)?.schedule);
}

function Row({ row, onChange, onEdit }: { row: Schedule; onChange: () => void; onEdit: () => void }) {
  const isOpen = useSignal(false);
  const verb = row.paused ? "Resume" : "Pause";
  const toggle = () =>
    done(async () => {
      await requestJson(pathOf(row.name, `:${verb.toLowerCase()}`), { method: "POST" });
      onChange();
      return `${row.name} is ${row.paused ? "resumed" : "paused"}.`;
    });
  return (
    <>
      <tr id={`schedule-${row.name}`}>
        <th scope="row">
          <button
            type="button"
            class="disclosure"
            aria-expanded={isOpen.value}
            onClick={() => (isOpen.value = !isOpen.value)}
          >
            {row.name}
          </button>
          <small>{row.description}</small>
        </th>
        <td class="schedule-status">
          <Badge word={row.status} tone={STATUS_TONE[row.status]} />
          <Lacks of={row} />
          {row.consecutive_failures > 1 && <small>{count(row.consecutive_failures)} in a row</small>}
          {row.warnings !== undefined && <small class="schedule-warning">has a warning</small>}
        </td>
        <td class="schedule-runs">
          <Strip row={row} />
        </td>
        <td class="when">
          <Ago at={row.last_success_at} tick={TICK_MS} />
        </td>
        <td class="when">
          <Ago at={row.next[0]} tick={TICK_MS} />
        </td>
        <td class="acts">
          {may("operate", row.job.queue) && (
            <button type="button" aria-label={`Run now: ${row.name}`} onClick={() => runNow(row, onChange)}>
              <Play /> Run now
            </button>
          )}
          {may("operate", row.job.queue) && (
            <button type="button" aria-label={`${verb} ${row.name}`} onClick={onSingleClick(toggle)}>
              {row.paused ? <Play /> : <Pause />} {verb}
            </button>
          )}
          {mayDescribe(row.job) && (
            <button type="button" aria-label={`Edit ${row.name}`} onClick={onEdit}>
              Edit
            </button>
          )}
        </td>
      </tr>
      {isOpen.value && (
        <tr class="schedule-details">
          <td colSpan={6}>
            <Details row={row} onDelete={() => remove(row, onChange)} />
          </td>
        </tr>
      )}
    </>
  );
}

function runNow(row: Schedule, onChange: () => void): void {
  confirmed({
    title: `Run ${row.name} now?`,
    body: <p>This runs the job once now. Scheduled runs aren't affected.</p>,
    verb: "Run now",
    act: async () => {
      const run = await postOnce<Job | GroupSubmitted>(pathOf(row.name, ":trigger"));
      onChange();
      setTimeout(() => showNotice(`Started ${row.name}.`, false, hrefOfRun("id" in run ? run.id : run.group)), 0);
      return `Started ${row.name}.`;
    },
  });
}

function remove(row: Schedule, onChange: () => void): void {
  confirmed({
    title: `Delete ${row.name}?`,
    body: <p>The schedule will stop running. Its existing jobs are kept.</p>,
    verb: "Delete schedule",
    danger: true,
    act: async () => {
      await requestJson(pathOf(row.name), { method: "DELETE" });
      onChange();
      return `Deleted ${row.name}.`;
    },
  });
}
