// The one row of an array in the list of jobs. It opens the list of the array's jobs.

import type { Group } from "../../api/types";
import { count, plural } from "../../format";
import { useResource } from "../../live/resource";
import type { Row } from "../../live/rows";
import { Ago, Progress, StateBadge, Took } from "../../parts/widgets";
import { hrefOf } from "../../router";

const POLL_MS = 5_000;

/** `state` is the state that the list is limited to, or empty. */
export function ArrayCells({ row, state }: { row: Row; state: string }) {
  const group = useResource<Group>(`v1/groups/${row.id}?consistency=local`, ["group.", "reset"], POLL_MS).value.value;
  const failed = (group?.counts["failed"] ?? 0) + (group?.counts["expired"] ?? 0);
  const leftOut = group?.nodes?.filter((one) => one.outcome === "left_out").length ?? 0;
  return (
    <>
      <span role="cell" class="job-select" />
      <span role="cell" class="job-name">
        <a data-main href={hrefOf("jobs", { group: row.id, state })}>
          ▸ {row.name}
        </a>
        <small>
          array{group && ` of ${plural(group.total, "job")}`}
          {failed > 0 && `, ${count(failed)} failed`}
          {leftOut > 0 && `, ${plural(leftOut, "node")} left out`}
        </small>
      </span>
      <span role="cell" class="job-standing">
        {group && <StateBadge state={group.state} />}
        {group?.state === "running" && <Progress text={`${group.ended} of ${group.total}`} />}
      </span>
      <span role="cell" class="clip job-queue">
        {row.queue}
      </span>
      <span role="cell" class="clip job-node">
        –
      </span>
      <span role="cell" class="job-created">
        <Ago at={group?.created_at ?? row.created} tick={5_000} />
      </span>
      <span role="cell" class="job-took">
        <Took from={group?.created_at ?? null} to={group?.finished_at ?? null} />
      </span>
    </>
  );
}
