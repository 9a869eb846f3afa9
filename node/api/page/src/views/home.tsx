// The home page answers three questions: what is broken, what ran last night, and what comes next.

import type { SchedulePage, WorkflowPage } from "../api/types";
import { count, plural } from "../format";
import { cluster, dataError, nodes, refresh, slotsInUse } from "../live/data";
import { useResource } from "../live/resource";
import { Empty, ErrorMessage, Loading } from "../parts/widgets";
import { mayEverywhere } from "../rights";
import { hrefOf } from "../router";
import { StatusBadge } from "./cluster";
import { Broken } from "./home/broken";
import { LastDay, Upcoming } from "./home/lists";
import { WorkTimeline } from "./home/timeline";
import { allWork } from "./home/work";

const POLL_MS = 10_000;
const CALM = { debounceMs: 2_000 };

export function Home() {
  const workflows = useResource<WorkflowPage>("v1/workflows?consistency=local", ["schedule.", "reset"], POLL_MS, CALM);
  const schedules = useResource<SchedulePage>("v1/schedules?consistency=local", ["schedule.", "reset"], POLL_MS, CALM);
  const again = () => [workflows, schedules].forEach((list) => list.again());

  if (cluster.value === null) {
    return dataError.value === null ? (
      <Loading what="the cluster" />
    ) : (
      <ErrorMessage what={dataError.value} onAgain={refresh} />
    );
  }
  const error = workflows.error.value ?? schedules.error.value;
  const allWorkflows = workflows.value.value?.workflows;
  const allSchedules = schedules.value.value?.schedules;
  const work = allWorkflows && allSchedules && allWork(allWorkflows, allSchedules);

  return (
    <>
      <Health />
      {error !== null && <ErrorMessage what={error} onAgain={again} />}
      <Broken workflows={allWorkflows} schedules={allSchedules} onChange={again} />
      {work?.length === 0 && (
        <Empty
          title={mayEverywhere("read") ? "No workflows or schedules yet" : "Your queues have no workflows or schedules"}
        >
          <p>
            Run <code>relais init</code> to create your first project, or <code>relais dev --demo</code> to explore a
            cluster with examples.
          </p>
        </Empty>
      )}
      {work !== undefined && work.length > 0 && (
        <>
          <div class="columns">
            <LastDay work={work} />
            <Upcoming work={work} />
          </div>
          <WorkTimeline work={work} />
        </>
      )}
    </>
  );
}

/** One line. Whatever is wrong with the cluster stands among the other trouble. */
function Health() {
  const now = cluster.value;
  if (now === null) return null;
  const slots = nodes.value && slotsInUse(nodes.value);
  return (
    <p class="health">
      <StatusBadge of={now} />
      <a href={hrefOf("cluster")}>
        {now.nodes.online} of {plural(now.nodes.registered, "node")} online
      </a>
      {slots && (
        <span class="muted">
          {count(slots.used)} of {plural(slots.all, "slot")} in use
        </span>
      )}
    </p>
  );
}
