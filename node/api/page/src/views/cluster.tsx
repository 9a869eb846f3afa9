// The status of the cluster, in the words of the API, and the history of its jobs.

import { useSignal } from "@preact/signals";
import { cluster, dataError, nodes, queueCount, queues, refresh, slotsInUse } from "../live/data";
import { count, span } from "../format";
import { hrefOf } from "../router";
import { Badge, Empty, Loading, Panel, Prose, type Tone, ErrorMessage } from "../parts/widgets";
import { Depth, DurationChart, RangeChoice, Throughput, useHistory } from "../parts/history";
import type { Cluster } from "../api/types";

const STATUS_TONE: Record<string, Tone> = {
  running: "ok",
  "running (limited)": "warn",
  "no dispatcher": "bad",
  offline: "bad",
};

export function StatusBadge({ of }: { of: Cluster }) {
  const word = of.paused && of.status.startsWith("running") ? "paused" : of.status;
  return <Badge word={word} tone={STATUS_TONE[word] ?? "warn"} />;
}

export function ClusterView() {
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
  const slots = nodes.value && slotsInUse(nodes.value);
  return (
    <section class="standing" aria-label="Cluster status">
      <dl>
        <div class="stat wide-stat">
          <dt>Status</dt>
          <dd>
            <StatusBadge of={now} />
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
            <small title={`epoch ${now.epoch}, generation ${now.generation}`}>assigns jobs to nodes</small>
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
          <dt>Slots in use</dt>
          <dd>{slots ? `${count(slots.used)} of ${count(slots.all)}` : "–"}</dd>
        </div>
        <div class="stat full">
          <dt>Fault tolerance</dt>
          <dd class="prose">
            <Prose text={now.survives} />
          </dd>
        </div>
      </dl>
    </section>
  );
}

function History() {
  const range = useSignal("1h");
  const resource = useHistory(range.value);
  const recordedBy = resource.value.value?.recorded_by;
  return (
    <>
      <div class="bar">
        <p class="figure">{recordedBy && `Cluster history, recorded by ${recordedBy}`}</p>
        <RangeChoice range={range} />
      </div>
      <div class="columns">
        <Throughput resource={resource} />
        <Depth resource={resource} />
        <DurationChart
          id="waits"
          title="Time in queue"
          resource={resource}
          of={(history) => history.wait_ms}
          empty="No jobs started in this period"
        />
        <DurationChart
          id="runs"
          title="Attempt duration"
          resource={resource}
          of={(history) => history.run_ms}
          empty="No attempts finished in this period"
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
        <Empty title="Not known on this node" />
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
