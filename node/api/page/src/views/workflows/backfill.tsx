// The form that starts the runs of past dates. It lists them before it starts any.

import { useSignal } from "@preact/signals";
import { errorText, now, requestJson } from "../../api/client";
import type { Backfill, ParamSpec, Workflow } from "../../api/types";
import { plural } from "../../format";
import { confirmed } from "../../parts/dialogs";
import { ErrorMessage, Panel } from "../../parts/widgets";
import { go } from "../../router";
import { Field, valuesOf } from "./form";
import { dateOf, DAY_MS, hrefOfDates, inZone } from "./history";

/** As in the API, the values of the schedule come before the defaults. */
function scheduledParams(workflow: Workflow): Record<string, ParamSpec> {
  const on = workflow.on as { schedule?: { params?: Record<string, ParamSpec["default"]> } } | null;
  const scheduled = new Map(Object.entries(on?.schedule?.params ?? {}));
  return Object.fromEntries(
    Object.entries(workflow.params ?? {}).map(([name, param]) => [
      name,
      { ...param, default: scheduled.get(name) ?? param.default },
    ]),
  );
}

async function preview(workflow: Workflow, given: FormData): Promise<void> {
  const body = {
    from: given.get(":from"),
    to: given.get(":to"),
    parallel: Number(given.get(":parallel")),
    again: given.has(":again"),
    params: valuesOf(scheduledParams(workflow), given),
  };
  const send = (isDry: boolean) =>
    requestJson<Backfill>(`v1/workflows/${encodeURIComponent(workflow.name)}:backfill?dry_run=${isDry}`, {
      method: "POST",
      body,
    });

  const { runs, left_out } = await send(true);
  const leftOut =
    left_out === 0 ? "" : ` Skipping ${plural(left_out, "scheduled time")} with a successful or active run.`;
  if (runs.length === 0) throw new Error(`There is nothing to run on these dates.${leftOut}`);

  confirmed({
    title: `Start ${plural(runs.length, "run")}?`,
    body: (
      <>
        <p>
          They run oldest first, {body.parallel} at a time.{leftOut}
        </p>
        <ul class="planned-steps" tabIndex={0} aria-label="Scheduled times">
          {runs.map(({ time }) => (
            <li key={time}>{inZone(time, workflow.local_zone)}</li>
          ))}
        </ul>
      </>
    ),
    verb: "Start backfill",
    act: async () => {
      const started = await send(false);
      go(hrefOfDates(workflow.name, String(body.from), String(body.to)));
      return `Started ${plural(started.runs.length, "run")}.`;
    },
  });
}

/** Its own fields begin with a colon, which no parameter does. */
export function BackfillForm({ workflow }: { workflow: Workflow }) {
  const error = useSignal<string | null>(null);
  const daysAgo = (days: number) => dateOf(inZone(now() - days * DAY_MS, workflow.local_zone));
  const submit = (form: HTMLFormElement) => {
    error.value = null;
    preview(workflow, new FormData(form)).catch((thrown: unknown) => (error.value = errorText(thrown)));
  };
  return (
    <Panel title="Run past dates" id="backfill" side={<span class="figure">Dates in {workflow.local_zone}</span>}>
      <form
        class="run-form"
        onSubmit={(event) => {
          event.preventDefault();
          submit(event.currentTarget);
        }}
      >
        {error.value && <ErrorMessage what={error.value} />}
        <div class="fields">
          <label>
            First date
            <input name=":from" type="date" defaultValue={daysAgo(7)} max={daysAgo(0)} required />
          </label>
          <label>
            Last date
            <input name=":to" type="date" defaultValue={daysAgo(1)} required />
          </label>
          <label>
            Concurrent runs
            <input name=":parallel" type="number" defaultValue="1" min={1} max={1_000} required />
          </label>
        </div>
        <div class="fields">
          {Object.entries(scheduledParams(workflow)).map(([name, param]) => (
            <Field key={name} name={name} param={param} />
          ))}
        </div>
        <label class="check">
          <input name=":again" type="checkbox" /> Also rerun dates that already succeeded
        </label>
        <div class="buttons">
          <button class="primary">Preview runs…</button>
        </div>
      </form>
    </Panel>
  );
}
