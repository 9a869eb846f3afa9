// Workflows as a table: their status, their last runs, and buttons to start and pause them.

import type { Workflow } from "../../api/types";
import { Lacks } from "../../parts/lacks";
import { Ago, Badge, DataTable } from "../../parts/widgets";
import { may } from "../../rights";
import { hrefOfWorkflow } from "../../router";
import { PLACES, STATUS_TONE, Strip } from "../schedules/runs";
import { Links } from "./links";
import { PauseButton, StartButton } from "./start";
import { recentRuns } from "./history";

const TICK_MS = 5_000;

export function WorkflowTable({ label, rows, onChange }: { label: string; rows: Workflow[]; onChange: () => void }) {
  return (
    <DataTable label={label}>
      <table class="schedules">
        <thead>
          <tr>
            <th scope="col">Workflow</th>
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
          {rows.map((row) => (
            <Row key={row.name} row={row} onChange={onChange} />
          ))}
        </tbody>
      </table>
    </DataTable>
  );
}

function Row({ row, onChange }: { row: Workflow; onChange: () => void }) {
  return (
    <tr>
      <th scope="row">
        <a href={hrefOfWorkflow(row.name)}>{row.name}</a>
        {row.project && <span class="count">{row.project}</span>}
        <small>{row.description ?? row.times}</small>
        <Links of={row} />
      </th>
      <td class="schedule-status">
        <Badge word={row.status} tone={STATUS_TONE[row.status]} />
        <Lacks of={row} />
      </td>
      <td class="schedule-runs">
        <Strip row={{ ...row, runs: recentRuns(row).slice(0, PLACES) }} href={hrefOfWorkflow(row.name)} />
      </td>
      <td class="when">
        <Ago at={row.last_success_at} tick={TICK_MS} />
      </td>
      <td class="when">
        <Ago at={row.next[0]} tick={TICK_MS} />
      </td>
      <td class="acts">
        {may("run", ...(row.queues ?? [])) && <StartButton workflow={row.name} label="Start" />}
        <PauseButton workflow={row} onChange={onChange} />
      </td>
    </tr>
  );
}
