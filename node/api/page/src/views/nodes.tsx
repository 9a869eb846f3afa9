// The live table of nodes. A lost node keeps its row, in grey, with its last figures and their age.

import { requestJson } from "../api/client";
import type { NodeRow } from "../api/types";
import { bytes, count, rate, roundTrip, span } from "../format";
import { cluster, dataError, isReporting, lastReports, nodes, refresh } from "../live/data";
import { load } from "../live/load";
import {
  Ago,
  Empty,
  Loading,
  Meter,
  Prose,
  Sparkline,
  StateBadge,
  ErrorMessage,
  useNow,
  DataTable,
} from "../parts/widgets";
import { confirmed } from "../parts/dialogs";
import { mayEverywhere } from "../rights";
import { hrefOfNode } from "../router";
import { Workers } from "./workers";

export function Nodes() {
  const rows = nodes.value;
  if (rows === null)
    return dataError.value === null ? (
      <Loading what="nodes" />
    ) : (
      <ErrorMessage what={dataError.value} onAgain={refresh} />
    );
  if (rows.length === 0) return <Empty title="No nodes yet" />;
  const newest = Math.max(0, ...rows.map((row) => row.journal_index ?? 0));
  return (
    <>
      <div class="bar">
        <p class="figure">
          {rows.filter((row) => row.status === "online").length} of {rows.length} online; the dispatcher is{" "}
          <b id="dispatcher">{cluster.value?.dispatcher ?? "none"}</b>
        </p>
        {mayEverywhere("admin") && (
          <button type="button" onClick={() => handOver(null)}>
            Hand over dispatcher…
          </button>
        )}
      </div>
      <DataTable label="Nodes">
        <table class="nodes">
          <thead>
            <tr>
              <th scope="col">Name</th>
              <th scope="col">Role</th>
              <th scope="col">Status</th>
              <th scope="col">Slots</th>
              <th scope="col">CPU</th>
              <th scope="col" class="num">
                {" "}
                Free memory{" "}
              </th>
              <th scope="col" class="num">
                Network
              </th>
              <th scope="col" class="num">
                Journal lag
              </th>
              <th scope="col" class="num">
                Round trip
              </th>
              <th scope="col" class="num">
                {" "}
                Last seen{" "}
              </th>
              <th scope="col">
                <span class="offscreen">Actions</span>
              </th>
            </tr>
          </thead>
          <tbody>
            {rows.map((row) => (
              <Row key={row.id} row={row} newest={newest} />
            ))}
          </tbody>
        </table>
      </DataTable>
      <p class="note">
        Journal lag: entries behind the most up-to-date node · Round trip: to the slowest voter · CPU: last two minutes
      </p>
      <Workers />
    </>
  );
}

function Row({ row, newest }: { row: NodeRow; newest: number }) {
  const time = useNow();
  const heard = isReporting(row);
  const last = lastReports.value.get(row.name);
  const shown = heard ? row : (last?.row ?? row);
  const dated = !heard && last !== undefined ? new Date(last.at).toISOString() : null;
  const samples = load.get(row.name) ?? [];
  const cpu = !heard || shown.cpu_percent === null ? "–" : `${Math.round(shown.cpu_percent)} %`;
  const lag = shown.journal_index === null ? null : newest - shown.journal_index;
  const roundTrips = Object.values(row.round_trips_ms);
  const heardMs = heard ? row.last_heard_ms : last === undefined ? null : time - last.at;
  return (
    <tr class={heard ? "" : "gone"} data-node={row.name}>
      <th scope="row">
        <a href={hrefOfNode(row.name)}>{row.name}</a>
        <small>version {row.version}</small>
        {Object.keys(row.labels).length > 0 && (
          <small>
            {Object.entries(row.labels)
              .map(([key, value]) => `${key}=${value}`)
              .join(" ")}
          </small>
        )}
      </th>
      <td>
        {row.role === "dispatcher+worker" ? (
          <b>
            dispatcher
            <wbr />
            +worker
          </b>
        ) : (
          row.role
        )}
        {row.voter && row.role !== "witness" && <small>voter</small>}
        {row.worker_only && <small>{row.ephemeral ? "ephemeral" : "worker-only"}</small>}
      </td>
      <td>
        <StateBadge state={row.status} />
        {row.reason && (
          <small>
            <Prose text={row.reason} />
          </small>
        )}
        {row.suspended?.map(({ queue }) => (
          <small key={queue}>suspended for queue {queue}</small>
        ))}
        {dated && (
          <small>
            figures <Ago at={dated} />
          </small>
        )}
      </td>
      <td class="slots">
        <span>
          {shown.slots_used} of {shown.slots}
        </span>
        <Meter
          part={shown.slots_used}
          whole={shown.slots}
          label={`${shown.slots_used} of ${shown.slots} slots in use`}
        />
      </td>
      <td class="load">
        <span>{cpu}</span>
        <Sparkline samples={samples} most={100} label={`CPU of ${row.name}, now ${cpu}`} />
      </td>
      <td class="num">{bytes(shown.memory_available_bytes)}</td>
      <td class="num">
        <span class="block">in {rate(shown.net_in_bytes_per_second)}</span>out {rate(shown.net_out_bytes_per_second)}
      </td>
      <td class="num">{lag === null ? "–" : lag <= 0 ? "none" : count(lag)}</td>
      <td class="num">{roundTrips.length === 0 ? "–" : roundTrip(Math.max(...roundTrips))}</td>
      <td class="num">{heardMs === null ? "–" : heardMs < 1 ? "now" : `${span(heardMs)} ago`}</td>
      <td class="acts">
        <NodeActions row={row} />
      </td>
    </tr>
  );
}

/** The actions on a node. */
export function NodeActions({ row, onDone }: { row: NodeRow; onDone?: () => void }) {
  if (row.status === "left" || row.role === "witness" || !mayEverywhere("admin")) return null;
  return (
    <>
      {row.draining ? (
        <button type="button" onClick={() => drain(row, false, onDone)} aria-label={`Undrain ${row.name}`}>
          Undrain
        </button>
      ) : (
        <button type="button" onClick={() => drain(row, true, onDone)} aria-label={`Drain ${row.name}`}>
          Drain
        </button>
      )}
      {row.status === "online" && row.role === "worker" && row.voter && (
        <button type="button" onClick={() => handOver(row.name)} aria-label={`Make dispatcher: ${row.name}`}>
          Make dispatcher
        </button>
      )}
    </>
  );
}

function drain(row: NodeRow, on: boolean, onDone?: () => void): void {
  confirmed({
    title: on ? `Drain ${row.name}?` : `Undrain ${row.name}?`,
    body: on ? (
      <p>
        The node will stop accepting new jobs. Its running jobs will be allowed to finish, but its service instances
        will be stopped and moved to other nodes. {row.role === "dispatcher+worker" && "It remains the dispatcher."}
      </p>
    ) : (
      <p>The node will accept new jobs again.</p>
    ),
    verb: on ? "Drain node" : "Undrain node",
    act: async () => {
      await requestJson(`v1/nodes/${encodeURIComponent(row.name)}:${on ? "drain" : "undrain"}`, { method: "POST" });
      await refresh();
      onDone?.();
      return on ? `${row.name} is no longer accepting jobs.` : `${row.name} is accepting jobs again.`;
    },
  });
}

function handOver(to: string | null): void {
  const now = cluster.peek();
  const best = now?.succession.find((one) => one.name !== now.dispatcher);
  confirmed({
    title: to === null ? "Hand over the dispatcher role?" : `Make ${to} the dispatcher?`,
    body: (
      <p>
        The role moves from {now?.dispatcher ?? "the dispatcher"} to{" "}
        {to ?? `the best candidate${best ? ` (currently ${best.name})` : ""}`}. Running jobs continue, and new
        submissions are delayed by a few milliseconds.
      </p>
    ),
    verb: "Hand over",
    act: async () => {
      const said = await requestJson<{ dispatcher: string }>("v1/cluster:handover", {
        method: "POST",
        body: to === null ? {} : { to },
      });
      await refresh();
      return `${said.dispatcher} is now the dispatcher.`;
    },
  });
}
