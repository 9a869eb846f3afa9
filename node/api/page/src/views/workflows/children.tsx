// The children of a step, inside the view of their parent.

import { useSignal } from "@preact/signals";
import type { RunPage, RunStep, WorkflowRun } from "../../api/types";
import { span } from "../../format";
import { useResource } from "../../live/resource";
import { Badge, ErrorMessage, Prose, StateBadge } from "../../parts/widgets";
import { hrefOfWorkflowRun } from "../../router";
import { paramsText } from "./history";
import { Pager } from "./pager";
import { inOrder, stateOf } from "./steps";

const POLL_MS = 2_000;
const ROWS = 20;
const STEPS_SHOWN = 12;

function Child({ run }: { run: WorkflowRun }) {
  const href = hrefOfWorkflowRun(run.id);
  const all = inOrder(run);
  const steps = all.length > STEPS_SHOWN ? all.filter(([, step]) => step.state !== "succeeded") : all;
  return (
    <li>
      <p>
        <StateBadge state={run.state} />{" "}
        <a href={href}>
          {run.workflow} {paramsText(run.params)}
        </a>{" "}
        <span class="muted">{span(run.duration_ms)}</span>
      </p>
      <p class="child-steps">
        {steps.slice(0, STEPS_SHOWN).map(([name, step]) => (
          <span key={name}>
            <a href={`${href}?step=${name}`}>{name}</a> <Badge word={stateOf(step)} />
          </span>
        ))}
      </p>
      {run.error && (
        <p class="job-error">
          <Prose text={run.error} />
        </p>
      )}
    </li>
  );
}

export function Children({ parent, name, step }: { parent: string; name: string; step: RunStep }) {
  const isLong = (step.items?.total ?? 0) > ROWS;
  const hidesSuccesses = useSignal(isLong && step.state === "failed");
  const cursors = useSignal<string[]>([]);
  const toggle = () => {
    cursors.value = [];
    hidesSuccesses.value = !hidesSuccesses.value;
  };

  const query = new URLSearchParams({ parent, parent_step: name, limit: String(ROWS) });
  const cursor = cursors.value.at(-1);
  if (cursor !== undefined) query.set("cursor", cursor);
  if (hidesSuccesses.value) query.set("state", "blocked,running,failed,cancelled");
  const { value, error, again } = useResource<RunPage>(`v1/runs?${query}`, ["reset"], POLL_MS);

  return (
    <>
      {error.value && <ErrorMessage what={error.value} onAgain={again} />}
      {isLong && (
        <label class="check">
          <input type="checkbox" checked={hidesSuccesses.value} onChange={toggle} /> Hide the children that have
          succeeded
        </label>
      )}
      <ul class="children" aria-label={`Children of ${name}`}>
        {value.value?.runs.map((run) => (
          <Child key={run.id} run={run} />
        ))}
      </ul>
      {(cursor ?? value.value?.next_cursor) && <Pager cursors={cursors} next={value.value?.next_cursor} />}
    </>
  );
}
