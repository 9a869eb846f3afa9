// The external workers that run a job or wait for one. Without any, nothing is shown.

import type { WorkerPage } from "../api/types";
import { useResource } from "../live/resource";
import { DataTable, Panel } from "../parts/widgets";

const POLL_MS = 5_000;

export function Workers() {
  const rows = useResource<WorkerPage>("v1/workers", ["reset"], POLL_MS).value.value?.workers ?? [];
  if (rows.length === 0) return null;
  return (
    <Panel title="External workers" id="workers">
      <DataTable label="Live workers">
        <table>
          <thead>
            <tr>
              <th scope="col">Name</th>
              <th scope="col">Running</th>
              <th scope="col">Namespace</th>
              <th scope="col">Queues</th>
              <th scope="col">Kinds and tasks</th>
            </tr>
          </thead>
          <tbody>
            {rows.map((row) => (
              <tr key={row.name}>
                <th scope="row">{row.name}</th>
                <td>{row.running}</td>
                <td>{row.namespace ?? (row.last_request_ms === null ? "–" : "default")}</td>
                <td>{row.queues.join(", ") || (row.last_request_ms === null ? "–" : "all")}</td>
                <td>{[...row.kinds, ...row.tasks].join(", ")}</td>
              </tr>
            ))}
          </tbody>
        </table>
      </DataTable>
    </Panel>
  );
}
