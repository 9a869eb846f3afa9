// One node: its resources, settings and health, its running jobs, and its history.

import { useSignal } from "@preact/signals";
import type { ComponentChildren } from "preact";
import { requestJson, servedBy } from "../api/client";
import type { JobPage, NodeActor, NodeRow } from "../api/types";
import { bytes, count, plural, rate, roundTrip, span } from "../format";
import { isReporting, refresh } from "../live/data";
import { useResource } from "../live/resource";
import { described } from "../live/rows";
import {
  Empty,
  Loading,
  Meter,
  Panel,
  Progress,
  Prose,
  StateBadge,
  Took,
  ErrorMessage,
  DataTable,
} from "../parts/widgets";
import { confirmed } from "../parts/dialogs";
import { HistoryPanel, RangeChoice, useHistory, wholeTick } from "../parts/history";
import { mayEverywhere } from "../rights";
import { go, hrefOf, hrefOfJob } from "../router";
import { NodeActions } from "./nodes";

const POLL_MS = 2_000;
const JOBS_MAX = 50;

export function NodeView({ name }: { name: string }) {
  const { value, error, again } = useResource<NodeRow>(
    `v1/nodes/${encodeURIComponent(name)}?consistency=local`,
    ["node.", "cluster.", "reset"],
    POLL_MS,
  );
  const range = useSignal("1h");
  const node = value.value;
  if (node === null) {
    if (error.value === null) return <Loading what="the node" />;
    return (
      <>
        <ErrorMessage what={error.value} onAgain={again} />
        <p>
          <a href={hrefOf("nodes")}>All nodes</a>
        </p>
      </>
    );
  }
  return (
    <>
      {error.value && <ErrorMessage what={error.value} onAgain={again} />}
      <div class="job-head">
        <p class="job-title">{node.name}</p>
        <p class="job-state" id="node-state" data-state={node.status}>
          <StateBadge state={node.status} />
          {node.reason && (
            <span>
              <Prose text={node.reason} />
            </span>
          )}
        </p>
        <div class="buttons">
          <NodeActions row={node} onDone={again} />
          <a class="button" href={hrefOf("jobs", { node: node.name })}>
            View jobs
          </a>
          {mayEverywhere("admin") && (
            <button type="button" onClick={() => remove(node)}>
              Remove…
            </button>
          )}
        </div>
      </div>
      {node.suspended?.map(({ queue, failures, last_job }) => (
        <p key={queue}>
          <b>Suspended for queue {queue}</b> after {plural(failures, "failed attempt")} in a row. The node receives an
          occasional job to check whether it has recovered. <a href={hrefOfJob(last_job)}>View the last job</a>
        </p>
      ))}
      <div class="columns">
        <Panel title="Resources" id="resources">
          <Resources node={node} />
        </Panel>
        <Panel title="Settings" id="settings">
          <Settings node={node} />
        </Panel>
      </div>
      <RunningJobs name={node.name} />
      <div class="bar">
        <span />
        <RangeChoice range={range} />
      </div>
      <History name={node.name} range={range.value} />
      <Panel title="Health" id="health">
        <Health actors={node.actors} />
      </Panel>
    </>
  );
}

/** Asks, and removes the node from the cluster. */
function remove(node: NodeRow): void {
  const works = isReporting(node) && !(node.draining && node.running === 0);
  const jobs =
    node.running === 0
      ? "No jobs are running on it."
      : `Its ${plural(node.running, "running job")} will be killed and counted as lost.`;
  confirmed({
    title: `Remove ${node.name} from the cluster?`,
    body: (
      <>
        <p>
          This is permanent. The cluster will reject this node, and its name becomes available again. Data that is
          stored only on this node will be lost.
        </p>
        {works && (
          <p>
            The node is {node.status}. {jobs} To let jobs finish, drain it first.
          </p>
        )}
        {node.name === servedBy.peek() && <p>This node serves the page you are viewing, and it will shut down.</p>}
      </>
    ),
    verb: "Remove node",
    danger: true,
    act: async () => {
      await requestJson(`v1/nodes/${encodeURIComponent(node.name)}:remove${works ? "?force=true" : ""}`, {
        method: "POST",
      });
      go(hrefOf("nodes"));
      void refresh();
      return `Removed ${node.name}.`;
    },
  });
}

function Fact({ name, children }: { name: string; children: ComponentChildren }) {
  return (
    <div>
      <dt>{name}</dt>
      <dd>{children}</dd>
    </div>
  );
}

function Resources({ node }: { node: NodeRow }) {
  return (
    <dl class="facts">
      <Fact name="Slots">
        {count(node.slots_used)} of {count(node.slots)} in use
        <Meter part={node.slots_used} whole={node.slots} label={`${node.slots_used} of ${node.slots} slots in use`} />
      </Fact>
      <Fact name="Cores">
        {node.cpu_used} of {node.cpu} reserved
      </Fact>
      <Fact name="Memory">
        {bytes(node.memory_used_bytes)} of {bytes(node.memory_bytes)} reserved
      </Fact>
      <Fact name="CPU usage">{node.cpu_percent === null ? "–" : `${Math.round(node.cpu_percent)} %`}</Fact>
      <Fact name="Free memory">{bytes(node.memory_available_bytes)}</Fact>
      <Fact name="Network">
        in {rate(node.net_in_bytes_per_second)}, out {rate(node.net_out_bytes_per_second)}
      </Fact>
    </dl>
  );
}

const SLOTS_FROM: Record<NodeRow["slots_from"], string> = {
  set: "changed at runtime",
  start: "set at startup",
  derived: "derived from cores and memory",
};

function Settings({ node }: { node: NodeRow }) {
  const labels = Object.entries(node.labels)
    .map(([key, value]) => `${key}=${value}`)
    .join(", ");
  const roundTrips = Object.entries(node.round_trips_ms)
    .map(([voter, ms]) => `${voter} ${roundTrip(ms)}`)
    .join(", ");
  return (
    <>
      <dl class="facts">
        <Fact name="Role">
          {node.role}
          {node.voter ? ", voter" : ""}
          {node.worker_only ? ", worker-only" : ""}
          {node.ephemeral ? ", ephemeral" : ""}
          {node.reserved ? ", reserved for jobs that request it" : ""}
          {node.queues ? `, limited to ${node.queues.join(", ")}` : ""}
        </Fact>
        <Fact name="Slots">
          {count(node.slots)} <span class="muted">({SLOTS_FROM[node.slots_from]})</span>
        </Fact>
        <Fact name="Job isolation">{"relais/isolated" in node.labels ? "yes" : "no"}</Fact>
        <Fact name="Labels">{labels || "none"}</Fact>
        <Fact name="Job kinds">{["exec", "http", "noop", "copy", "sql", ...node.kinds].join(", ")}</Fact>
        <Fact name="Address">{node.http || "–"}</Fact>
        <Fact name="Round trips">{roundTrips || "–"}</Fact>
        <Fact name="Machine">
          {node.machine || "–"}, process {node.pid}
        </Fact>
        <Fact name="Version">{node.version}</Fact>
      </dl>
      <p class="note">
        To change slots or labels, run <code>relais node set {node.name} slots=8 label.zone=eu</code>.
      </p>
    </>
  );
}

function Health({ actors }: { actors: NodeActor[] | null }) {
  if (actors === null) return <Empty title="The node isn't responding" />;
  return (
    <DataTable label="Node components">
      <table>
        <thead>
          <tr>
            <th scope="col">Component</th>
            <th scope="col">State</th>
            <th scope="col" class="num">
              Waiting
            </th>
            <th scope="col" class="num">
              Last active
            </th>
            <th scope="col" class="num">
              Restarts
            </th>
          </tr>
        </thead>
        <tbody>
          {actors.map((one) => (
            <tr key={one.name}>
              <th scope="row">{one.name}</th>
              <td>{one.ailing ?? "healthy"}</td>
              <td class="num">{count(one.depth)}</td>
              <td class="num">{one.idle_ms === null ? "–" : `${span(one.idle_ms)} ago`}</td>
              <td class="num">{count(one.restarts)}</td>
            </tr>
          ))}
        </tbody>
      </table>
    </DataTable>
  );
}

function RunningJobs({ name }: { name: string }) {
  const query = new URLSearchParams({ node: name, state: "running", limit: String(JOBS_MAX), consistency: "local" });
  const { value, error, again } = useResource<JobPage>(`v1/jobs?${query}`, ["job.", "reset"], 5_000, {
    debounceMs: 1_000,
  });
  const page = value.value;
  return (
    <Panel
      title="Running jobs"
      id="running"
      side={
        page !== null &&
        page.next_cursor !== null && <a href={hrefOf("jobs", { node: name, state: "running" })}>All running jobs</a>
      }
    >
      {error.value && <ErrorMessage what={error.value} onAgain={again} />}
      {page === null ? (
        error.value === null && <Loading what="jobs" />
      ) : page.jobs.length === 0 ? (
        <Empty title={page.next_cursor === null ? "No running jobs" : "None among the newest jobs"} />
      ) : (
        <DataTable label="Jobs on this node">
          <table>
            <thead>
              <tr>
                <th scope="col">Job</th>
                <th scope="col">Queue</th>
                <th scope="col">Progress</th>
                <th scope="col" class="num">
                  Running for
                </th>
              </tr>
            </thead>
            <tbody>
              {page.jobs.map((job) => (
                <tr key={job.id}>
                  <th scope="row">
                    <a href={hrefOfJob(job.id)}>{job.name ?? described(job)}</a>
                  </th>
                  <td>{job.queue}</td>
                  <td>{job.progress === null ? "–" : <Progress text={job.progress} />}</td>
                  <td class="num">
                    <Took from={job.started_at} to={null} />
                  </td>
                </tr>
              ))}
            </tbody>
          </table>
        </DataTable>
      )}
    </Panel>
  );
}

function highest(values: (number | null)[] | undefined): number {
  return Math.max(0, ...(values ?? []).map((value) => value ?? 0));
}

function History({ name, range }: { name: string; range: string }) {
  const resource = useHistory(range, name);
  const percent = (value: number) => `${Math.round(value)} %`;
  const empty = "No history for this node";
  return (
    <div class="columns">
      <HistoryPanel
        id="cpu"
        title="CPU usage"
        resource={resource}
        empty={empty}
        text={percent}
        words={(history) => `highest: ${percent(highest(history.node?.cpu_percent))}`}
        lines={(history) => [{ label: "CPU", colour: "--chart-calm", values: history.node?.cpu_percent ?? [] }]}
      />
      <HistoryPanel
        id="load"
        title="Running jobs over time"
        resource={resource}
        empty={empty}
        text={count}
        tick={wholeTick}
        words={(history) => `highest: ${plural(highest(history.node?.running), "job")}`}
        lines={(history) => [{ label: "running", colour: "--chart-ok", values: history.node?.running ?? [] }]}
      />
    </div>
  );
}
