// One workflow: the form that starts a run, and the grid of its last runs.

import { useSignal } from "@preact/signals";
import { requestJson } from "../../api/client";
import type { RunPage, Workflow, WorkflowRun } from "../../api/types";
import { moment } from "../../format";
import { useResource } from "../../live/resource";
import { done } from "../../parts/dialogs";
import { Lacks } from "../../parts/lacks";
import { Badge, Empty, ErrorMessage, Loading, Panel, Prose, toneOf } from "../../parts/widgets";
import { hrefOfJob, hrefOfWorkflowRun } from "../../router";
import { STATUS_TONE } from "../schedules/runs";
import { RunForm } from "./form";
import { inOrder, signOf } from "./steps";

const POLL_MS = 3_000;
/** The runs that the grid gets at first, and with each click. */
const RUNS_STEP = 20;
const RUNS_MAX = 100;

export function WorkflowView({ name }: { name: string }) {
  const path = `v1/workflows/${encodeURIComponent(name)}`;
  const limit = useSignal(RUNS_STEP);
  const { value, error, again } = useResource<Workflow>(path, ["schedule.", "reset"], POLL_MS);
  const runs = useResource<RunPage>(`v1/runs?workflow=${encodeURIComponent(name)}&limit=${limit.value}&consistency=local`, ["reset"], POLL_MS);
  const workflow = value.value;
  if (workflow === null) return error.value === null ? <Loading what="the workflow" /> : <ErrorMessage what={error.value} onAgain={again} />;
  const toggle = () => done(async () => {
    await requestJson(`${path}:${workflow.paused ? "resume" : "pause"}`, { method: "POST" });
    again();
    return `${name} is ${workflow.paused ? "resumed" : "paused"}.`;
  });
  const page = runs.value.value;
  const trouble = error.value ?? runs.error.value;
  return (
    <>
      {trouble && <ErrorMessage what={trouble} onAgain={again} />}
      <div class="job-head">
        <div>
          <p class="job-title">{name}</p>
          <p class="muted">{workflow.description}</p>
        </div>
        <p class="job-state"><Badge word={workflow.status} tone={STATUS_TONE[workflow.status]} /><Lacks of={workflow} /><span class="muted">Runs {workflow.times}; version {workflow.version}</span></p>
        <div class="buttons"><button type="button" onClick={() => void toggle()}>{workflow.paused ? "Resume" : "Pause"}</button></div>
      </div>
      {workflow.failed_scan && <p class="note" role="alert">New files start no runs. <a href={hrefOfJob(workflow.failed_scan.job)}>The last scan</a> has failed: <Prose text={workflow.failed_scan.error} /></p>}
      <Panel title="Start a run" id="start"><RunForm path={path} params={workflow.params ?? {}} /></Panel>
      <Panel title="Last runs" id="runs">
        {page === null ? <Loading what="its runs" /> : <Grid runs={page.runs} />}
        {page?.next_cursor && limit.value < RUNS_MAX && <p class="note"><button type="button" onClick={() => (limit.value += RUNS_STEP)}>Show more</button></p>}
      </Panel>
    </>
  );
}

/** A column for each run, the newest first, and a row for each step that one of them has. */
function Grid({ runs }: { runs: WorkflowRun[] }) {
  if (runs.length === 0) return <Empty title="No run yet" />;
  const names = [...new Set(runs.flatMap((run) => inOrder(run).map(([name]) => name)))];
  const cell = (run: WorkflowRun, state: string, what: string) => {
    const label = `${what} for ${moment(run.time)}: ${state}`;
    return <a class={`grid-cell ${toneOf(state)}`} href={hrefOfWorkflowRun(run.id)} title={label} aria-label={label}>{signOf(state)}</a>;
  };
  return (
    <div class="scrolls">
      <table class="run-grid">
        <caption class="muted">The newest run is at the left.</caption>
        <thead><tr><th scope="col">Run</th>{runs.map((run) => <th key={run.id} scope="col">{cell(run, run.state, "The run")}</th>)}</tr></thead>
        <tbody>
          {names.map((name) => (
            <tr key={name}>
              <th scope="row">{name}</th>
              {runs.map((run) => <td key={run.id}>{Object.hasOwn(run.steps, name) && cell(run, run.steps[name]?.state ?? "", name)}</td>)}
            </tr>
          ))}
        </tbody>
      </table>
    </div>
  );
}
