// The jobs that a job depends on, and those that wait for it.

import type { Explanation, Job, Relative } from "../../api/types";
import { count, shortId } from "../../format";
import { StateBadge } from "../../parts/widgets";
import { hrefOfRun } from "../schedules/runs";

const CONDITIONS = { succeeded: "must succeed", failed: "must fail", finished: "must finish" };

export function Relatives({
  job,
  explanation: { parents = [], waiting = [] },
}: {
  job: Job;
  explanation: Explanation;
}) {
  const condition = (id: string) =>
    job.depends_on
      .filter((one) => one.id === id)
      .map((one) => CONDITIONS[one.on])
      .join(", ");
  const list = (title: string, all: Relative[], more: number) =>
    all.length + more > 0 && (
      <div class="relatives">
        <b>{title}</b>
        <ul>
          {all.map((one) => (
            <li key={one.id}>
              <StateBadge state={one.state} /> <a href={hrefOfRun(one.id)}>{one.name || shortId(one.id)}</a>{" "}
              <span class="muted">{condition(one.id)}</span>
            </li>
          ))}
          {more > 0 && <li class="muted">{count(more)} not shown</li>}
        </ul>
      </div>
    );
  return (
    <>
      {list("Depends on", parents, job.depends_on.length - parents.length)}
      {list("Waiting for this job", waiting, 0)}
    </>
  );
}
