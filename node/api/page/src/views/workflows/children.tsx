// The children of a step, inside the view of their parent. One that has failed shows its output there.

import { useSignal } from "@preact/signals";
import type { RunPage, RunStep, WorkflowRun } from "../../api/types";
import { span } from "../../format";
import { useResource } from "../../live/resource";
import { JobOutput } from "../../parts/job_output";
import { Badge, ErrorMessage, Prose, StateBadge } from "../../parts/widgets";
import { hrefOfWorkflowRun } from "../../router";
import { paramsText } from "./history";
import { Pager } from "./pager";
import { inOrder, stateOf } from "./steps";

const POLL_MS = 2_000;
const ROWS = 20;
const STEPS_SHOWN = 12;

function failedStep(run: WorkflowRun): [string, RunStep] | undefined {
  return run.state === "failed" ? inOrder(run).find(([, step]) => step.state === "failed") : undefined;
}

/** The failed step may have children itself. */
function Cause({ run }: { run: WorkflowRun }) {
  const [name, step] = failedStep(run) ?? [];
  if (name === undefined || step === undefined) return null;
  if (step.kind === "workflow") return <Children parent={run.id} name={name} step={step} />;
  return step.job && <JobOutput key={step.job} id={step.job} />;
}

function Child({ run, isOpen, onOpen }: { run: WorkflowRun; isOpen: boolean; onOpen: () => void }) {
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
      {isOpen ? (
        <Cause run={run} />
      ) : (
        failedStep(run) && (
          <p>
            <button type="button" onClick={onOpen}>
              View output
            </button>
          </p>
        )
      )}
    </li>
  );
}

export function Children({ parent, name, step }: { parent: string; name: string; step: RunStep }) {
  const isLong = (step.items?.total ?? 0) > ROWS;
  const hidesSuccesses = useSignal(isLong && step.state === "failed");
  const cursors = useSignal<string[]>([]);
  const opened = useSignal<string | null>(null);
  const toggle = () => {
    cursors.value = [];
    hidesSuccesses.value = !hidesSuccesses.value;
  };

  const query = new URLSearchParams({ parent, parent_step: name, limit: String(ROWS) });
  const cursor = cursors.value.at(-1);
  if (cursor !== undefined) query.set("cursor", cursor);
  if (hidesSuccesses.value) query.set("state", "blocked,running,failed,cancelled");
  const { value, error, again } = useResource<RunPage>(`v1/runs?${query}`, ["reset"], POLL_MS);
  const runs = value.value?.runs ?? [];
  const failed = runs.filter(failedStep);
  const open = failed.find((run) => run.id === opened.value) ?? failed[0];

  return (
    <>
      {error.value && <ErrorMessage what={error.value} onAgain={again} />}
      {isLong && (
        <label class="check">
          <input type="checkbox" checked={hidesSuccesses.value} onChange={toggle} /> Hide successful child runs
        </label>
      )}
      <ul class="children" aria-label={`Child runs of ${name}`}>
        {[...failed, ...runs.filter((run) => !failed.includes(run))].map((run) => (
          <Child key={run.id} run={run} isOpen={run === open} onOpen={() => (opened.value = run.id)} />
        ))}
      </ul>
      {(cursor ?? value.value?.next_cursor) && <Pager cursors={cursors} next={value.value?.next_cursor} />}
    </>
  );
}
