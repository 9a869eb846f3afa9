// One run on one screen: its graph beside the chosen step. At first, that is the step which needs a person.

import { useSignal } from "@preact/signals";
import { requestJson } from "../../api/client";
import { ENDED, RETRIABLE, type RunStep, type WorkflowRun } from "../../api/types";
import { plural, shortId, span } from "../../format";
import { useResource } from "../../live/resource";
import { confirmed } from "../../parts/dialogs";
import { Warnings } from "../../parts/warnings";
import { Badge, ErrorMessage, Loading, MARKED, Prose, StateBadge } from "../../parts/widgets";
import { may } from "../../rights";
import { hrefOf, hrefOfWorkflow, hrefOfWorkflowRun, setInQuery, where } from "../../router";
import { Graph } from "./graph";
import { continueRun } from "./continue";
import { paramsText } from "./history";
import { Source } from "./source";
import { StartButton } from "./start";
import { StepPanel } from "./step";
import { boxOf, inOrder } from "./steps";
import { Summary } from "./summary";
import { Timeline } from "./timeline";

const POLL_MS = 1_000;

const TABS = ["graph", "timeline", "source"] as const;

function mostNotable(steps: [string, RunStep][]): [string, RunStep] | undefined {
  const first = (has: (step: RunStep) => unknown) => steps.find(([, step]) => has(step));
  return (
    first((step) => step.state === "waiting" && step.approval) ??
    first((step) => step.state === "failed") ??
    first((step) => step.state === "waiting" || step.state === "retrying") ??
    first((step) => step.state === "running") ??
    first((step) => step.marked_done) ??
    first((step) => step.kind === "workflow") ??
    steps.findLast(([, step]) => step.state === "succeeded") ??
    steps[0]
  );
}

export function RunView({ id }: { id: string }) {
  const { value, error, errorCode, again } = useResource<WorkflowRun>(
    `v1/runs/${encodeURIComponent(id)}?without_results=true`,
    ["reset"],
    POLL_MS,
  );
  const tab = useSignal<(typeof TABS)[number]>("graph");
  const run = value.value;
  if (error.value !== null && errorCode.value === "only_summary") return <Summary id={id} />;
  if (run === null)
    return error.value === null ? <Loading what="the run" /> : <ErrorMessage what={error.value} onAgain={again} />;

  const steps = inOrder(run);
  const shown = steps.find(([name]) => name === where.value.query.get("step")) ?? mostNotable(steps);
  const choose = (name: string) => {
    setInQuery("step", name);
    // On a narrow screen, the step stands above the graph.
    document.getElementById("step")?.scrollIntoView({ block: "nearest" });
  };
  const changed = () => {
    setInQuery("step", "");
    again();
  };

  return (
    <div class="run-view">
      {error.value && <ErrorMessage what={error.value} onAgain={again} />}
      <Head run={run} shownStep={shown?.[1]} onChange={changed} />
      <div class="run-panes">
        {shown && <StepPanel key={shown[0]} run={run} name={shown[0]} step={shown[1]} onChange={changed} />}
        <section class="panel steps-pane" aria-label="All steps">
          <div class="buttons switch" role="group" aria-label="Step layout">
            {TABS.map((one) => (
              <button type="button" key={one} aria-pressed={one === tab.value} onClick={() => (tab.value = one)}>
                {one}
              </button>
            ))}
          </div>
          {tab.value === "graph" && (
            <Graph
              steps={steps.map(([name, step]) => [name, boxOf(step)])}
              version={run.version}
              chosen={shown?.[0]}
              onChoose={choose}
            />
          )}
          {tab.value === "timeline" && <Timeline run={run} steps={steps} onChoose={choose} />}
          {tab.value === "source" && (
            <div class="fills">
              <Source key={run.version} path={`v1/runs/${run.id}/source`} />
            </div>
          )}
        </section>
      </div>
    </div>
  );
}

function Head({ run, shownStep, onChange }: { run: WorkflowRun; shownStep?: RunStep; onChange: () => void }) {
  const params = paramsText(run.params);
  const marked = Object.values(run.steps).filter((step) => step.marked_done).length;
  const mayRun = may("run", ...(run.queues ?? []));
  const cancel = () =>
    confirmed({
      title: "Cancel this run?",
      body: (
        <p>
          {run.cancel_requested
            ? "This also stops the cleanup steps."
            : "Running steps will be stopped. Cleanup steps still run."}
        </p>
      ),
      verb: "Cancel run",
      danger: true,
      act: async () => {
        await requestJson(`v1/runs/${run.id}:cancel`, { method: "POST" });
        onChange();
        return "Stopping the run.";
      },
    });
  return (
    <div class="job-head">
      <div>
        <p class="job-title">
          <a href={hrefOfWorkflow(run.workflow)}>{run.workflow}</a> for {run.local_time}
        </p>
        <p class="note">
          {[
            params,
            `version ${run.version}`,
            run.environment && `environment ${run.environment}`,
            !run.parent && run.after.length === 0 && run.submitted_by && `started by ${run.submitted_by}`,
            run.round > 0 && `retried ${plural(run.round, "time")}`,
          ]
            .filter(Boolean)
            .join(" · ")}{" "}
          · <span class="mono">{run.id}</span>
        </p>
        {run.parent && (
          <p class="note workflow-links">
            Child of <a href={`${hrefOfWorkflowRun(run.parent)}?step=${run.parent_step}`}>step {run.parent_step}</a>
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
        {run.error && shownStep?.state !== "failed" && (
          <span class="job-error">
            <Prose text={run.error} />
          </span>
        )}
      </p>
      <Warnings texts={run.warnings ?? []} />
      <div class="buttons">
        <a class="button" href={hrefOf("output", { run: run.id })}>
          Search output
        </a>
        {RETRIABLE.has(run.state) && mayRun && (
          <button type="button" class="primary" onClick={() => continueRun(run, null, onChange)}>
            {" "}
            Retry{" "}
          </button>
        )}
        {ENDED.has(run.state) && mayRun && !run.trial && (
          <StartButton
            workflow={run.workflow}
            label="Run again"
            earlier={run}
            values={run.params as Record<string, unknown>}
          />
        )}
        {!ENDED.has(run.state) && mayRun && (
          <button type="button" onClick={cancel}>
            Cancel…
          </button>
        )}
      </div>
    </div>
  );
}
