// The status of the cluster, in the words of the API, what needs attention, and the history of its jobs.

import { useSignal } from "@preact/signals";
import { readFullPage } from "../api/job_pages";
import type { AlertPage, Job, JobPage, SchedulePage, ServicePage, SilencePage, WorkflowPage } from "../api/types";
import { acknowledge, acknowledgeAll, isOpen } from "../live/acknowledged";
import { cluster, counts, dataError, nodes, queueCount, queues, refresh } from "../live/data";
import { useResource } from "../live/resource";
import { described } from "../live/rows";
import { count, gist, plural, span } from "../format";
import { hrefOf, hrefOfJob } from "../router";
import { Ago, Badge, Empty, Loading, Panel, Prose, type Tone, ErrorMessage } from "../parts/widgets";
import { Depth, DurationChart, RangeChoice, Throughput, useHistory } from "../parts/history";
import { needsAttention } from "./schedules/runs";
import { AlertRows, SilenceRow } from "./alerts";
import { attention, isExplained } from "./attention";
import { isTroubled } from "./services";

/** Failed jobs to read, the newest. */
const FAILURES_MAX = 50;
const SCHEDULES_POLL_MS = 10_000;
const FAILURES_SHOWN = 5;
const ALERTS_MAX = 100;

const STATUS_TONE: Record<string, Tone> = {
  running: "ok",
  "running (limited)": "warn",
  "no dispatcher": "bad",
  offline: "bad",
};

export function statusTone(status: string): Tone {
  return STATUS_TONE[status] ?? "warn";
}

export function Overview() {
  if (cluster.value === null) {
    return dataError.value === null ? (
      <Loading what="the cluster" />
    ) : (
      <ErrorMessage what={dataError.value} onAgain={refresh} />
    );
  }
  return (
    <>
      <Standing />
      <Attention />
      <History />
      <div class="columns">
        <Depths />
        <Succession />
      </div>
    </>
  );
}

function Standing() {
  const now = cluster.value;
  if (now === null) return null;
  const running = counts.value?.groups["running"];
  const slots = nodes.value?.filter((row) => row.status === "online").reduce((sum, row) => sum + row.slots, 0);
  return (
    <section class="standing" aria-label="Cluster status">
      <dl>
        <div class="stat wide-stat">
          <dt>Status</dt>
          <dd>
            <Badge word={now.status} tone={statusTone(now.status)} />
            {now.reason && (
              <small>
                <Prose text={now.reason} />
              </small>
            )}
          </dd>
        </div>
        <div class="stat">
          <dt>Dispatcher</dt>
          <dd id="dispatcher">
            {now.dispatcher ?? "none"}
            <small title={`epoch ${now.epoch}, generation ${now.generation}`}>hands out the jobs</small>
          </dd>
        </div>
        <div class="stat">
          <dt>Nodes online</dt>
          <dd>
            {now.nodes.online} of {now.nodes.registered}
            <small>mode {now.mode}</small>
          </dd>
        </div>
        <div class="stat">
          <dt>High availability</dt>
          <dd>
            {now.high_availability && !now.on_one_machine ? "yes" : "no"}
            {now.on_one_machine && <small>all nodes share one machine</small>}
          </dd>
        </div>
        <div class="stat">
          <dt>Running jobs</dt>
          <dd>
            {count(running)}
            <small>{slots === undefined ? "" : `of ${plural(slots, "slot")}`}</small>
          </dd>
        </div>
        <div class="stat full">
          <dt>Survives</dt>
          <dd class="prose">
            <Prose text={now.survives} />
          </dd>
        </div>
      </dl>
    </section>
  );
}

function usePolled<T>(path: string, events: string[] = []) {
  return useResource<T>(path, ["reset", ...events], SCHEDULES_POLL_MS, { debounceMs: 2_000 });
}

function Attention() {
  const listed = usePolled<AlertPage>(`v1/alerts?limit=${ALERTS_MAX}&consistency=local`, ["job.failed"]);
  const dismissed = usePolled<AlertPage>(`v1/alerts?dismissed=true&limit=${ALERTS_MAX}&consistency=local`);
  const silenced = usePolled<SilencePage>("v1/silences?consistency=local");
  const schedules = usePolled<SchedulePage>("v1/schedules?needs_attention=true&limit=20&consistency=local");
  const workflows = usePolled<WorkflowPage>("v1/workflows?consistency=local");
  const services = usePolled<ServicePage>("v1/services?consistency=local");
  const onChange = () => [listed, dismissed, silenced, schedules, workflows].forEach((one) => one.again());

  const alerts = listed.value.value?.alerts ?? [];
  const silences = silenced.value.value?.silences ?? [];
  const all = attention(
    cluster.value,
    nodes.value?.filter((row) => !alerts.some((one) => one.group === `node/${row.name}`)) ?? [],
    queues.value ?? [],
    schedules.value.value?.schedules.filter((row) => !isExplained("schedule", row, alerts)),
    workflows.value.value?.workflows.filter((row) => needsAttention(row) && !isExplained("workflow", row, alerts)),
    services.value.value?.services.filter((row) => isTroubled(row) && !isExplained("service", row, alerts)),
  );

  // Single jobs without a channel have no alert, so failed jobs have a row of their own.
  const failed = counts.value?.groups["failed"] ?? 0;
  const named = new Set([...alerts, ...(dismissed.value.value?.alerts ?? [])].flatMap((one) => [one.job, one.whole]));
  const failures =
    useFailures(failed)?.filter((job) => !named.has(job.run ?? job.group ?? job.id) && !named.has(job.id)) ?? null;
  const open = failures?.filter(isOpen) ?? [];

  const isEmpty = [all, alerts, silences, open].every((rows) => rows.length === 0);
  const nothing =
    failures === null || listed.value.value === null ? (
      <Loading what="alerts" />
    ) : (
      <p class="fine">Nothing. All nodes are online, and no queue is blocked.</p>
    );
  return (
    <Panel title="Needs attention" id="attention">
      {listed.error.value !== null && <ErrorMessage what={listed.error.value} />}
      {isEmpty ? (
        nothing
      ) : (
        <ul class="attention">
          {all.map((one) => (
            <li key={one.text}>
              <Badge word={one.word} tone={one.tone} />
              <span>
                <Prose text={one.text} />
              </span>
              {one.href && <a href={one.href}>{one.link}</a>}
            </li>
          ))}
          <AlertRows alerts={alerts} total={listed.value.value?.total ?? 0} onChange={onChange} />
          {open.length > 0 && (
            <Failures open={open} isPart={failed > FAILURES_MAX && open.length === failures?.length} />
          )}
          {silences.map((one) => (
            <SilenceRow key={one.target} of={one} onChange={onChange} />
          ))}
        </ul>
      )}
      {failures !== null && failures.length > 0 && open.length === 0 && (
        <p class="note">
          {plural(failed, "failed job")}, acknowledged in this browser.{" "}
          <a href={hrefOf("jobs", { state: "failed" })}>Show failed jobs</a>
        </p>
      )}
    </Panel>
  );
}

/** The newest of the cluster's `failed` jobs. Null until they are read. */
function useFailures(failed: number): Job[] | null {
  const path = `v1/jobs?state=failed&limit=${Math.min(Math.max(failed, 1), FAILURES_MAX)}&consistency=local`;
  const { value } = useResource<JobPage>(path, ["job.failed", "reset"], 30_000, {
    read: readFullPage,
    debounceMs: 2_000,
  });
  return failed === 0 ? [] : (value.value?.jobs ?? null);
}

function Failures({ open, isPart }: { open: Job[]; isPart: boolean }) {
  return (
    <>
      <li id="failures">
        <Badge word="failed" tone="bad" />
        <span>{isPart ? `${count(open.length)} or more jobs` : plural(open.length, "job")} failed</span>
        <a href={hrefOf("jobs", { state: "failed" })}>Show failed jobs</a>
        {open.length > 1 && <a href={hrefOf("failures")}>Group them by error</a>}
        <button type="button" onClick={() => acknowledgeAll(open)}>
          {open.length === 1 ? "Acknowledge" : "Acknowledge all"}
        </button>
      </li>
      {open.slice(0, FAILURES_SHOWN).map((job) => (
        <li key={job.id} class="failure">
          <a href={hrefOfJob(job.id)}>{job.name ?? described(job)}</a>
          <span class="muted">
            {gist(job.error?.message ?? "")}, <Ago at={job.finished_at} />
          </span>
          {open.length > 1 && (
            <button
              type="button"
              class="quiet"
              aria-label={`Acknowledge ${job.name ?? job.id}`}
              onClick={() => acknowledge(job)}
            >
              Acknowledge
            </button>
          )}
        </li>
      ))}
    </>
  );
}

function History() {
  const range = useSignal("1h");
  const resource = useHistory(range.value);
  const recordedBy = resource.value.value?.recorded_by;
  return (
    <>
      <div class="bar">
        <p class="figure">{recordedBy && `History of the cluster, recorded by ${recordedBy}`}</p>
        <RangeChoice range={range} />
      </div>
      <div class="columns">
        <Throughput resource={resource} />
        <Depth resource={resource} />
        <DurationChart
          id="waits"
          title="Waiting time before the start"
          resource={resource}
          of={(history) => history.wait_ms}
          empty="No job started in this time"
        />
        <DurationChart
          id="runs"
          title="Run time of attempts"
          resource={resource}
          of={(history) => history.run_ms}
          empty="No attempt ended in this time"
        />
      </div>
    </>
  );
}

function Depths() {
  const rows = queues.value;
  const deepest = Math.max(1, ...(rows ?? []).map((row) => row.queued + row.running));
  const shown = [...(rows ?? [])].sort((a, b) => b.queued + b.running - a.queued - a.running).slice(0, 8);
  return (
    <Panel
      title="Queues"
      id="depths"
      side={
        <a href={hrefOf("queues")}>{queueCount.value > 8 ? `All ${count(queueCount.value)} queues` : "All queues"}</a>
      }
    >
      {rows === null ? (
        <Loading what="queues" />
      ) : rows.length === 0 ? (
        <Empty title="No queues yet">
          <p>Queues are created on first use.</p>
        </Empty>
      ) : (
        <table class="plain">
          <thead>
            <tr>
              <th scope="col">Queue</th>
              <th scope="col" class="num">
                Queued
              </th>
              <th scope="col" class="num">
                Running
              </th>
              <th scope="col">Depth</th>
              <th scope="col" class="num">
                Oldest
              </th>
            </tr>
          </thead>
          <tbody>
            {shown.map((row) => (
              <tr key={row.name}>
                <th scope="row">
                  <a href={hrefOf("jobs", { queue: row.name })}>{row.name}</a>
                  {row.paused && <Badge word="paused" tone="warn" />}
                </th>
                <td class="num">{count(row.queued)}</td>
                <td class="num">{count(row.running)}</td>
                <td>
                  <svg class="depth" viewBox="0 0 100 8" preserveAspectRatio="none" aria-hidden="true">
                    <rect class="meter-part" width={(row.running / deepest) * 100} height="8" />
                    <rect
                      class="meter-wait"
                      x={(row.running / deepest) * 100}
                      width={(row.queued / deepest) * 100}
                      height="8"
                    />
                  </svg>
                </td>
                <td class="num">{span(row.oldest_age_ms)}</td>
              </tr>
            ))}
          </tbody>
        </table>
      )}
    </Panel>
  );
}

function Succession() {
  const order = cluster.value?.succession ?? [];
  return (
    <Panel title="Next dispatcher" id="succession" side={<a href={hrefOf("failovers")}>Failovers</a>}>
      {order.length === 0 ? (
        <Empty title="Unknown on this node" />
      ) : (
        <ol class="succession">
          {order.map((one) => (
            <li key={one.name}>
              <b>{one.name}</b> <span>{one.why}</span>
            </li>
          ))}
        </ol>
      )}
    </Panel>
  );
}
