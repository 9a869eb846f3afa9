// One run: the step that needs a person at the top, then its graph and its timeline.

import { useSignal } from "@preact/signals";
import { requestJson } from "../../api/client";
import { ENDED, RETRIABLE, type RunStep, type WorkflowRun } from "../../api/types";
import { moment, plural } from "../../format";
import { useResource } from "../../live/resource";
import { confirmed } from "../../parts/dialogs";
import { Badge, ErrorMessage, Loading, Panel, Prose, StateBadge, Took, toneOf, useNow } from "../../parts/widgets";
import { hrefOfWorkflow } from "../../router";
import { Graph } from "./graph";
import { continueRun } from "./continue";
import { StepPanel } from "./step";
import { inOrder, signOf } from "./steps";

const POLL_MS = 1_000;
const WIDTH = 1_000;

export function RunView({ id }: { id: string }) {
  const { value, error, again } = useResource<WorkflowRun>(`v1/runs/${encodeURIComponent(id)}?without_results=true`, ["reset"], POLL_MS);
  const chosen = useSignal<string | null>(null);
  const run = value.value;
  if (run === null) return error.value === null ? <Loading what="the run" /> : <ErrorMessage what={error.value} onAgain={again} />;
  const steps = inOrder(run);
  const first = (state: string) => steps.find(([, step]) => step.state === state);
  const shown = steps.find(([name]) => name === chosen.value) ?? first("waiting") ?? first("failed") ?? first("running");
  const choose = (name: string) => {
    chosen.value = name;
    scrollTo(0, 0);
  };
  const changed = () => {
    chosen.value = null;
    again();
  };
  return (
    <>
      {error.value && <ErrorMessage what={error.value} onAgain={again} />}
      <Head run={run} onChange={changed} />
      {shown && <StepPanel run={run} name={shown[0]} step={shown[1]} onChange={changed} />}
      <Panel title="Graph" id="graph"><Graph steps={steps} version={run.version} chosen={shown?.[0] ?? null} onChoose={choose} /></Panel>
      <Panel title="Timeline" id="timeline"><Timeline run={run} steps={steps} onChoose={choose} /></Panel>
    </>
  );
}

function Head({ run, onChange }: { run: WorkflowRun; onChange: () => void }) {
  const params = Object.entries(run.params).map(([name, value]) => `${name}=${String(value)}`).join(", ");
  const cancel = () => confirmed({
    title: "Cancel this run?",
    body: <p>{run.cancel_requested ? "The steps that clean up are stopped, too." : "Its steps are stopped. Those that need `finished` still run."}</p>,
    verb: "Cancel it",
    danger: true,
    act: async () => {
      await requestJson(`v1/runs/${run.id}:cancel`, { method: "POST" });
      onChange();
      return "The run was told to stop.";
    },
  });
  return (
    <div class="job-head">
      <div>
        <p class="job-title"><a href={hrefOfWorkflow(run.workflow)}>{run.workflow}</a> for {moment(run.time)}</p>
        <p class="mono muted">{run.id}</p>
        <p class="note">{[params, `version ${run.version}`, run.submitted_by && `started by ${run.submitted_by}`, run.round > 0 && `continued ${plural(run.round, "time")}`].filter(Boolean).join(" · ")}</p>
      </div>
      <p class="job-state" id="run-state" data-state={run.state}>
        <StateBadge state={run.state} />
        {run.cancel_requested && !ENDED.has(run.state) && <Badge word="cancel requested" tone="warn" />}
        {run.error && <span class="job-error"><Prose text={run.error} /></span>}
      </p>
      <div class="buttons">
        {RETRIABLE.has(run.state) && <button type="button" onClick={() => continueRun(run, null, onChange)}>Continue</button>}
        {!ENDED.has(run.state) && <button type="button" onClick={cancel}>Cancel …</button>}
      </div>
    </div>
  );
}

function Timeline({ run, steps, onChoose }: { run: WorkflowRun; steps: [string, RunStep][]; onChoose: (name: string) => void }) {
  const time = useNow();
  const begin = Date.parse(run.created_at);
  const end = Math.max(begin + 1, run.finished_at === null ? time : Date.parse(run.finished_at));
  const x = (at: string | null) => (((at === null ? end : Date.parse(at)) - begin) / (end - begin)) * (WIDTH - 4);
  return (
    <ol class="step-times">
      {steps.map(([name, step]) => (
        <li key={name}>
          <button type="button" class="quiet clip" aria-label={`${name}: ${step.state}`} onClick={() => onChoose(name)}>{signOf(step.state)} {name}</button>
          <svg viewBox={`0 0 ${WIDTH} 10`} preserveAspectRatio="none" aria-hidden="true">
            {step.started_at && <rect class={`timeline-bar ${toneOf(step.state)}`} x={x(step.started_at)} width={Math.max(4, x(step.finished_at) - x(step.started_at))} height="10" />}
          </svg>
          <span class="num muted">{step.started_at ? <Took from={step.started_at} to={step.finished_at} /> : step.state}</span>
        </li>
      ))}
    </ol>
  );
}
