// One step of a run: why it ended as it did, its output, and what a person can do about it.

import { requestJson } from "../../api/client";
import { ENDED, type Job, type RunStep, type WorkflowRun } from "../../api/types";
import { count, moment, plural, span } from "../../format";
import { useResource } from "../../live/resource";
import { confirmed } from "../../parts/dialogs";
import { LogView } from "../../parts/logview";
import { Badge, Panel, Prose } from "../../parts/widgets";
import { may, mayAnswer } from "../../rights";
import { hrefOf, hrefOfJob } from "../../router";
import { Children } from "./children";
import { continueRun } from "./continue";
import { KeptFiles } from "./kept_files";
import { canBeMarked, markDone } from "./mark";
import { stateOf } from "./steps";

const POLL_MS = 2_000;

function answer(run: WorkflowRun, name: string, verb: "Approve" | "Reject", onChange: () => void): void {
  let comment = "";
  confirmed({
    title: `${verb} ${name}?`,
    body: (
      <>
        <p>{run.steps[name]?.approval?.text}</p>
        <label>
          Comment (optional)
          <input maxLength={500} onInput={(event) => (comment = event.currentTarget.value)} />
        </label>
      </>
    ),
    verb: `${verb} it`,
    danger: verb === "Reject",
    act: async () => {
      await requestJson(`v1/runs/${run.id}:${verb.toLowerCase()}`, { method: "POST", body: { step: name, comment } });
      onChange();
      return `${name} is ${verb === "Approve" ? "approved" : "rejected"}.`;
    },
  });
}

function Output({ id }: { id: string }) {
  const job = useResource<Job>(`v1/jobs/${id}`, ["reset"], POLL_MS).value.value;
  if (job === null || job.attempts.length === 0) return null;
  return <LogView job={id} attempts={job.attempts.map((one) => one.number)} />;
}

export function StepPanel({
  run,
  name,
  step,
  onChange,
}: {
  run: WorkflowRun;
  name: string;
  step: RunStep;
  onChange: () => void;
}) {
  // To name a failed step would repeat its items that have succeeded, too.
  const from = step.state === "succeeded" || run.state === "succeeded" ? name : null;
  const { queues = [] } = run;
  const mayRun = may("run", ...queues);
  const isWaiting = step.kind === "approval" && step.state === "waiting";
  const isAsking = isWaiting && mayRun && (!step.approval || mayAnswer(step.approval));
  return (
    <Panel title={`Step ${name}`} id="step" side={<Badge word={stateOf(step)} />}>
      <div class="step">
        {step.approval && <p class="job-title">{step.approval.text}</p>}
        {isWaiting && !isAsking && (
          <p class="note">Somebody else must answer this step. {step.approval?.by.join(", ")}</p>
        )}
        {step.marked_done && (
          <p class="warning">
            Relais has not seen this step succeed. {step.marked_done.by ?? "Somebody"} marked it as done at{" "}
            {moment(step.finished_at)}: <b>{step.marked_done.note}</b>
          </p>
        )}
        {step.duration_ms !== null && (
          <p class="muted">
            Took {span(step.duration_ms)} · waited {span(step.waited_ms)} · {plural(step.attempts, "attempt")}
          </p>
        )}
        {step.reason && !step.marked_done && (
          <p class={step.state === "failed" ? "job-error" : "muted"}>
            <Prose text={step.reason} />
          </p>
        )}
        {step.items && (
          <p>
            {count(step.items.succeeded)} of {count(step.items.total)} items have succeeded.
          </p>
        )}
        {mayRun && (
          <KeptFiles key={run.id + name + step.state} run={run.id} step={step.kind === "approval" ? null : name} />
        )}
        <div class="buttons">
          {isAsking && (
            <button type="button" class="primary" onClick={() => answer(run, name, "Approve", onChange)}>
              Approve
            </button>
          )}
          {isAsking && (
            <button type="button" onClick={() => answer(run, name, "Reject", onChange)}>
              Reject
            </button>
          )}
          {ENDED.has(run.state) && mayRun && (
            <button
              type="button"
              class={step.state === "failed" ? "primary" : undefined}
              onClick={() => continueRun(run, from, onChange)}
            >
              Continue from here
            </button>
          )}
          {ENDED.has(run.state) && canBeMarked(step) && may("submit", ...queues) && (
            <button type="button" onClick={() => markDone(run, name, onChange)}>
              Mark as done …
            </button>
          )}
          {step.job && <a href={hrefOfJob(step.job)}>Show the job</a>}
          {step.group && <a href={hrefOf("jobs", { group: step.group })}>Show all items</a>}
        </div>
        {step.kind === "workflow" && <Children key={run.id + name} parent={run.id} name={name} step={step} />}
        {step.job && !["approval", "workflow", "wait"].includes(step.kind) && <Output key={step.job} id={step.job} />}
      </div>
    </Panel>
  );
}
