// The dialog that continues a run. It lists the steps that will run, as the node has planned them.

import { type Signal, signal } from "@preact/signals";
import { errorText, requestJson } from "../../api/client";
import type { RetryPreview, WorkflowRun } from "../../api/types";
import { confirmed, done } from "../../parts/dialogs";
import { Warnings } from "../../parts/warnings";
import { Prose } from "../../parts/widgets";

interface Wish {
  from: string | null;
  latest: boolean;
  keep_succeeded: boolean;
}

/** A wish with its preview, or with the reason why there is none. It has neither until the node has answered. */
interface Plan {
  wish: Wish;
  preview?: RetryPreview;
  error?: string;
}

function previewOf(run: WorkflowRun, wish: Wish): Promise<RetryPreview> {
  return requestJson<RetryPreview>(`v1/runs/${run.id}:preview-retry`, { method: "POST", body: wish });
}

async function choose(run: WorkflowRun, plan: Signal<Plan>, wish: Wish): Promise<void> {
  plan.value = { wish };
  const answered = await previewOf(run, wish).then(
    (preview): Plan => ({ wish, preview }),
    (error: unknown): Plan => ({ wish, error: errorText(error) }),
  );
  if (plan.value.wish === wish) plan.value = answered;
}

export function Steps({ plan }: { plan: Omit<Plan, "wish"> }) {
  if (plan.error !== undefined)
    return (
      <p class="field-error" role="alert">
        <Prose text={plan.error} />
      </p>
    );
  if (plan.preview === undefined) return <p class="muted">Finding the steps that will run…</p>;
  return (
    <>
      <p>
        {plan.preview.steps.length === 0
          ? "There are no steps left to run."
          : "These steps will run. The others keep their results."}
      </p>
      <ul class="planned-steps" tabIndex={0} aria-label="Steps that will run">
        {plan.preview.steps.map((step) => (
          <li key={step.name}>
            <code>{step.name}</code>
            {step.repeats_success && <strong> repeats work that already succeeded</strong>}:{" "}
            <Prose text={step.reason} />
          </li>
        ))}
      </ul>
      <Warnings texts={plan.preview.warnings} />
    </>
  );
}

function Choices({ run, plan, hasNewer }: { run: WorkflowRun; plan: Signal<Plan>; hasNewer: boolean }) {
  const { wish } = plan.value;
  const box = (name: "latest" | "keep_succeeded", label: string) => (
    <label class="check">
      <input
        type="checkbox"
        checked={wish[name]}
        onChange={() => void choose(run, plan, { ...wish, [name]: !wish[name] })}
      />{" "}
      {label}
    </label>
  );
  return (
    <>
      {hasNewer && box("latest", "Use the latest version of the workflow and its sub-workflows")}
      {wish.latest && box("keep_succeeded", "Don't rerun successful steps, even if their definition changed")}
      <Steps plan={plan.value} />
    </>
  );
}

/** Asks whether to continue a run: at its failed steps, and also at `from`. */
export function continueRun(run: WorkflowRun, from: string | null, onChange: () => void): void {
  void done(async () => {
    const wish: Wish = { from, latest: false, keep_succeeded: true };
    const preview = await previewOf(run, wish);
    const plan = signal<Plan>({ wish, preview });
    const hasNewer = preview.newer_version !== null || preview.outdated_children.length > 0;
    if (hasNewer) await choose(run, plan, { ...wish, latest: true });

    confirmed({
      title: from === null ? "Retry this run?" : `Retry from ${from}?`,
      body: <Choices run={run} plan={plan} hasNewer={hasNewer} />,
      verb: "Retry run",
      act: async () => {
        const shown = plan.value;
        if (shown.preview === undefined) throw new Error("Wait for the list of steps to load, then try again.");

        // A colleague may have repeated the run while the dialog was open.
        const current = await previewOf(run, shown.wish);
        if (JSON.stringify(current) !== JSON.stringify(shown.preview)) {
          plan.value = { wish: shown.wish, preview: current };
          throw new Error("The plan changed while this dialog was open. Check it, and confirm again.");
        }

        await requestJson(`v1/runs/${run.id}:retry`, {
          method: "POST",
          body: { ...shown.wish, version: shown.preview.version },
        });
        onChange();
        return "Retrying the run.";
      },
    });
    return null;
  });
}
