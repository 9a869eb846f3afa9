// One run: the step that needs a person at the top, then its graph and its timeline.

import { useSignal } from "@preact/signals";
import { requestJson } from "../../api/client";
import { ENDED, RETRIABLE, type WorkflowRun } from "../../api/types";
import { moment, plural, shortId, span } from "../../format";
import { useResource } from "../../live/resource";
import { confirmed } from "../../parts/dialogs";
import { Badge, ErrorMessage, Loading, MARKED, Prose, StateBadge } from "../../parts/widgets";
import { may } from "../../rights";
import { hrefOf, hrefOfWorkflow, hrefOfWorkflowRun, setInQuery, where } from "../../router";
import { Graph } from "./graph";
import { continueRun } from "./continue";
import { paramsText } from "./history";
import { Source } from "./source";
import { StepPanel } from "./step";
import { inOrder } from "./steps";
import { Summary } from "./summary";
import { Timeline } from "./timeline";

const POLL_MS = 1_000;

export function RunView({ id }: { id: string }) {
  const { value, error, again } = useResource<WorkflowRun>(
    `v1/runs/${encodeURIComponent(id)}?without_results=true`,
    ["reset"],
    POLL_MS,
  );
  const showsSource = useSignal(false);
  const chosen = where.value.query.get("step");
  const run = value.value;
  if (error.value?.includes("summary")) return <Summary id={id} />;
  if (run === null)
    return error.value === null ? <Loading what="the run" /> : <ErrorMessage what={error.value} onAgain={again} />;
  const steps = inOrder(run);
  const first = (state: string) => steps.find(([, step]) => step.state === state);
  const asking = steps.find(([, step]) => step.state === "waiting" && step.approval);
  const shown =
    steps.find(([name]) => name === chosen) ??
    asking ??
    first("failed") ??
    first("waiting") ??
    first("running") ??
    steps.find(([, step]) => step.marked_done) ??
    steps.find(([, step]) => step.kind === "workflow");
  const choose = (name: string) => {
    setInQuery("step", name);
    scrollTo(0, 0);
  };
  const changed = () => {
    setInQuery("step", "");
    again();
  };
  return (
    <>
      {error.value && <ErrorMessage what={error.value} onAgain={again} />}
      <Head run={run} onChange={changed} />
      {shown && <StepPanel run={run} name={shown[0]} step={shown[1]} onChange={changed} />}
      <Graph steps={steps} version={run.version} chosen={shown?.[0] ?? null} onChoose={choose} />
      <Timeline run={run} steps={steps} onChoose={choose} />
      <details class="panel" onToggle={(event) => (showsSource.value = event.currentTarget.open)}>
        <summary>Source of version {run.version}</summary>
        {showsSource.value && <Source key={run.version} path={`v1/runs/${run.id}/source`} />}
      </details>
    </>
  );
}

function Head({ run, onChange }: { run: WorkflowRun; onChange: () => void }) {
  const params = paramsText(run.params);
  const marked = Object.values(run.steps).filter((step) => step.marked_done).length;
  const mayRun = may("run", ...(run.queues ?? []));
  const cancel = () =>
    confirmed({
      title: "Cancel this run?",
      body: (
        <p>
          {run.cancel_requested
            ? "The steps that clean up are stopped, too."
            : "Its steps are stopped. Those that need `finished` still run."}
        </p>
      ),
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
        <p class="job-title">
          <a href={hrefOfWorkflow(run.workflow)}>{run.workflow}</a> for {moment(run.time)}
        </p>
        <p class="mono muted">{run.id}</p>
        <p class="note">
          {[
            params,
            `version ${run.version}`,
            run.environment && `environment ${run.environment}`,
            !run.parent && run.after.length === 0 && run.submitted_by && `started by ${run.submitted_by}`,
            run.round > 0 && `continued ${plural(run.round, "time")}`,
          ]
            .filter(Boolean)
            .join(" · ")}
        </p>
        {run.parent && (
          <p class="note workflow-links">
            Child of <a href={`${hrefOfWorkflowRun(run.parent)}?step=${run.parent_step}`}>the step {run.parent_step}</a>
          </p>
        )}
        {run.continues && (
          <p class="note workflow-links">
            Goes on from <a href={hrefOfWorkflowRun(run.continues)}>run {shortId(run.continues)}</a>
          </p>
        )}
        {run.after.length > 0 && (
          <p class="note workflow-links">
            Started after
            {run.after.map((id) => (
              <span key={id}>
                {" "}
                <a href={hrefOfWorkflowRun(id)}>run {shortId(id)}</a>
              </span>
            ))}
          </p>
        )}
      </div>
      <p class="job-state" id="run-state" data-state={run.state}>
        <StateBadge state={run.state} />
        {run.trial && <Badge word="trial" tone="calm" />}
        {marked > 0 && <Badge word={`${plural(marked, "step")} ${MARKED}`} tone="warn" />}
        <span>
          {run.duration_ms !== null && `Took ${span(run.duration_ms)} `}
          <span class="muted">(waited {span(run.waited_ms)})</span>
        </span>
        {run.cancel_requested && !ENDED.has(run.state) && <Badge word="cancel requested" tone="warn" />}
        {run.error && (
          <span class="job-error">
            <Prose text={run.error} />
          </span>
        )}
      </p>
      <div class="buttons">
        <a class="button" href={hrefOf("output", { run: run.id })}>
          Search output
        </a>
        {RETRIABLE.has(run.state) && mayRun && (
          <button type="button" onClick={() => continueRun(run, null, onChange)}>
            Continue
          </button>
        )}
        {!ENDED.has(run.state) && mayRun && (
          <button type="button" onClick={cancel}>
            Cancel …
          </button>
        )}
      </div>
    </div>
  );
}
