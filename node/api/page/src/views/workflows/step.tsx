// One step of a run: why it ended as it did, its output, result and files, and what a person can do about it.

import { useSignal } from "@preact/signals";
import { type Attempt, ENDED, type RunStep, type WorkflowRun } from "../../api/types";
import { bytes, count, moment, plural, span } from "../../format";
import { OutputOf, useJobOnly } from "../../parts/job_output";
import { where } from "../../parts/timeline";
import { Result } from "../../parts/values";
import { Badge, ErrorMessage, Prose } from "../../parts/widgets";
import { may, mayAnswer } from "../../rights";
import { hrefOf, hrefOfJob } from "../../router";
import { CopiedRange } from "../job/copied_range";
import { startNow } from "../job/waiting";
import { answer } from "./answer";
import { Children } from "./children";
import { continueRun } from "./continue";
import { KeptFiles } from "./kept_files";
import { canBeMarked, markDone } from "./mark";
import { stateOf } from "./steps";

interface Props {
  run: WorkflowRun;
  name: string;
  step: RunStep;
  onChange: () => void;
}

/** The kinds of steps whose job runs no program. */
const WITHOUT_OUTPUT = ["approval", "workflow", "wait"];

export function StepPanel(props: Props) {
  const { run, name, step } = props;
  const files = may("run", ...(run.queues ?? [])) && <KeptFiles key={step.state} run={run} name={name} />;
  const hasOutput = step.job !== null && !WITHOUT_OUTPUT.includes(step.kind);

  return (
    <section class="panel step" aria-labelledby="step">
      <header>
        <h2 id="step">
          Step {name} <Badge word={stateOf(step)} />
        </h2>
        <Actions {...props} />
      </header>
      {step.approval && <p class="job-title">{step.approval.text}</p>}
      {step.kind === "approval" && step.state === "succeeded" && step.job && !step.marked_done && (
        <Approver id={step.job} />
      )}
      {step.marked_done && (
        <p class="warning">
          This step didn't succeed on its own. {step.marked_done.by ?? "Someone"} marked it as done at{" "}
          {moment(step.finished_at)}: <b>{step.marked_done.note}</b>
        </p>
      )}
      {typeof step.rows === "number" && <p>Copied {plural(step.rows, "row")}.</p>}
      {step.reason && !step.marked_done && (
        <p class={step.state === "failed" ? "job-error" : "muted"}>
          <Prose text={step.reason} />
        </p>
      )}
      {step.items && (
        <p>
          {count(step.items.succeeded)} of {count(step.items.total)} items succeeded.{" "}
          {step.group && <a href={hrefOf("jobs", { group: step.group })}>Show all items</a>}
        </p>
      )}
      {hasOutput && step.job ? <Rounds key={step.job} latest={step.job} step={step} /> : <Figures step={step} />}
      {step.kind === "workflow" && <Children parent={run.id} name={name} step={step} />}
      {files}
      {!files && step.approval && <p class="note">You don't have permission to see this run's files.</p>}
    </section>
  );
}

function Actions({ run, name, step, onChange }: Props) {
  const { queues = [] } = run;
  const mayRun = may("run", ...queues);
  const maySubmit = may("submit", ...queues);
  const hasEnded = ENDED.has(run.state);
  const isWaiting = step.kind === "approval" && step.state === "waiting";
  const isAsking = isWaiting && mayRun && (!step.approval || mayAnswer(step.approval));
  const retrying = step.state === "retrying" && !step.items ? step.job : null;

  return (
    <div class="buttons">
      {isWaiting && !isAsking && (
        <span class="muted">
          You aren't an approver for this step.{" "}
          {step.approval?.by.length ? `Approvers: ${step.approval.by.join(", ")}` : ""}
        </span>
      )}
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
      {retrying && maySubmit && (
        <button type="button" onClick={() => startNow(retrying)}>
          Retry now
        </button>
      )}
      {/* The run's own button continues at the steps that have failed. */}
      {hasEnded && mayRun && (step.state === "succeeded" || run.state === "succeeded") && (
        <button type="button" onClick={() => continueRun(run, name, onChange)}>
          Retry from here
        </button>
      )}
      {hasEnded && maySubmit && canBeMarked(step) && (
        <button type="button" onClick={() => markDone(run, name, onChange)}>
          Mark as done…
        </button>
      )}
    </div>
  );
}

function Figures({ step, attempt }: { step: RunStep; attempt?: Attempt }) {
  const figures = [
    step.duration_ms !== null && `Took ${span(step.duration_ms)}`,
    step.waited_ms > 0 && `waited ${span(step.waited_ms)}`,
    step.attempts > 1 && plural(step.attempts, "attempt"),
    attempt && `on ${where(attempt)}`,
    typeof attempt?.peak_memory_bytes === "number" && `peak memory ${bytes(attempt.peak_memory_bytes)}`,
    typeof attempt?.cpu_ms === "number" && `CPU time ${span(attempt.cpu_ms)}`,
  ].filter(Boolean);
  return (
    <p class="figure">
      {figures.join(" · ")}
      {step.job && (
        <>
          {figures.length > 0 && " · "}
          <a href={hrefOfJob(step.job)}>View job</a>
        </>
      )}
    </p>
  );
}

function Approver({ id }: { id: string }) {
  const job = useJobOnly(id).value.value;
  if (job === null) return null;

  const { by, comment } = (job.result ?? {}) as { by?: string | null; comment?: string | null };
  return (
    <p id="approver">
      Approved{" "}
      {by && (
        <>
          by <b>{by}</b>{" "}
        </>
      )}
      at {moment(job.finished_at)}
      {comment && `: ${comment}`}
    </p>
  );
}

/** Each retry of a run gives the step a new job, with its own output. */
function Rounds({ latest, step }: { latest: string; step: RunStep }) {
  const chosen = useSignal(latest);
  const earlier = step.earlier_jobs ?? [];
  return (
    <>
      {earlier.length > 0 && (
        <label class="inline">
          Output from{" "}
          <select value={chosen.value} onChange={(event) => (chosen.value = event.currentTarget.value)}>
            <option value={latest}>the latest try</option>
            {earlier.map((id, at) => (
              <option key={id} value={id}>
                earlier try {at + 1}
              </option>
            ))}
          </select>
        </label>
      )}
      <Work key={chosen.value} id={chosen.value} step={step} />
    </>
  );
}

/** What the job of a step has used, printed and returned. */
function Work({ id, step }: { id: string; step: RunStep }) {
  const { value, error, again } = useJobOnly(id);
  const job = value.value;
  if (job === null) return error.value === null ? null : <ErrorMessage what={error.value} onAgain={again} />;

  const result = job.exact.result !== null && (
    <div>
      <h3>Result</h3>
      <Result kind={job.kind} text={job.exact.result} />
    </div>
  );
  // The rows of a query say more than its output.
  const isQuery = job.kind === "sql";
  return (
    <>
      <Figures step={step} attempt={job.attempts.at(-1)} />
      {job.kind === "copy" && job.state === "succeeded" && <CopiedRange result={job.result} />}
      {isQuery && result}
      <OutputOf job={job} />
      {!isQuery && result}
    </>
  );
}
