// The dialog that continues many runs. It says before and afterwards which of them stay as they are, and why.

import { type Signal, signal } from "@preact/signals";
import { errorText, requestJson } from "../../api/client";
import type { ContinuedRun, ContinuedRuns } from "../../api/types";
import { plural, shortId } from "../../format";
import { confirmed, done } from "../../parts/dialogs";
import { Prose } from "../../parts/widgets";

interface Wish {
  latest: boolean;
  keep_succeeded: boolean;
  despite_warnings: boolean;
}

/** It has neither runs nor an error until the node has answered. */
interface Plan {
  wish: Wish;
  runs?: ContinuedRun[];
  error?: string;
}

/** Ids, or a filter. */
type Selection = string[] | URLSearchParams;

function send(selection: Selection, wish: Wish, isDry: boolean): Promise<ContinuedRuns> {
  const ids = Array.isArray(selection) ? selection : undefined;
  return requestJson(`v1/runs:retry?dry_run=${isDry}${ids ? "" : `&${selection.toString()}`}`, {
    method: "POST",
    body: { ...wish, ids },
  });
}

function Outcome({ run }: { run: ContinuedRun }) {
  const name = run.workflow === null ? shortId(run.id) : `${run.workflow} for ${run.local_time}`;
  if (run.refusal !== null)
    return (
      <li>
        {name} <strong>can't be retried</strong>: <Prose text={run.refusal} />
      </li>
    );
  return (
    <li>
      {name}: {plural(run.steps, "step")}
      {run.repeated_successes.length > 0 && (
        <>
          ; <strong>may repeat successful steps:</strong> {run.repeated_successes.join(", ")}
        </>
      )}
      {run.warnings.map((warning) => (
        <span key={warning}>
          ; <strong>warning:</strong> <Prose text={warning} />
        </span>
      ))}
    </li>
  );
}

function Choices({ plan, onChoose }: { plan: Signal<Plan>; onChoose: (wish: Wish) => void }) {
  const { wish, runs, error } = plan.value;
  const box = (name: keyof Wish, label: string) => (
    <label class="check">
      <input type="checkbox" checked={wish[name]} onChange={() => onChoose({ ...wish, [name]: !wish[name] })} /> {label}
    </label>
  );
  const refused = runs?.filter((run) => run.refusal !== null) ?? [];
  const going = runs?.filter((run) => run.refusal === null) ?? [];
  return (
    <>
      {box("latest", "Use the latest version of the workflow")}
      {wish.latest && box("keep_succeeded", "Don't rerun successful steps, even if their definition changed")}
      {(wish.despite_warnings || refused.some((run) => run.warnings.length > 0)) &&
        box("despite_warnings", "Also retry runs that have a warning")}
      {error !== undefined && (
        <p class="field-error" role="alert">
          <Prose text={error} />
        </p>
      )}
      <p role="status">{runs && `${going.length} of ${plural(runs.length, "run")} will be retried.`}</p>
      {runs && (
        <ul class="planned-steps" tabIndex={0} aria-label="Selected runs">
          {[...refused, ...going].map((run) => (
            <Outcome key={run.id} run={run} />
          ))}
        </ul>
      )}
    </>
  );
}

export function continueMany(selection: Selection, onChange: () => void): void {
  const plan = signal<Plan>({ wish: { latest: true, keep_succeeded: true, despite_warnings: false } });
  const choose = async (wish: Wish) => {
    plan.value = { wish };
    const answer = await send(selection, wish, true).then(
      // Somebody stopped a rejected run on purpose, so it is retried only if it was picked by hand.
      ({ runs }) => ({ runs: runs.filter((run) => Array.isArray(selection) || !run.rejected) }),
      (error: unknown) => ({ error: errorText(error) }),
    );
    if (plan.value.wish === wish) plan.value = { wish, ...answer };
  };

  const act = async () => {
    const { wish, runs = [] } = plan.value;
    const ids = runs.filter((run) => run.refusal === null).map((run) => run.id);
    if (ids.length === 0) throw new Error("None of these runs can be retried.");

    const outcome = await send(ids, wish, false);
    onChange();
    const left = runs.length - outcome.continued;
    const said = `Retrying ${plural(outcome.continued, "run")}.${left > 0 ? ` ${plural(left, "run")} unchanged.` : ""}`;
    if (outcome.refused === 0) return said;

    plan.value = { wish, runs: [...outcome.runs, ...runs].filter((run) => run.refusal !== null) };
    throw new Error(said);
  };

  void done(async () => {
    await choose(plan.value.wish);
    if (plan.value.runs?.length === 0) return "No matching runs can be retried.";
    confirmed({
      title: "Retry these runs?",
      body: <Choices plan={plan} onChoose={(wish) => void choose(wish)} />,
      verb: "Retry runs",
      act,
    });
    return null;
  });
}
