// The dialog that marks steps as done by hand. It shows what runs next, and what later steps would miss.

import { type Signal, signal } from "@preact/signals";
import { errorText, requestJson } from "../../api/client";
import type { MarkPreview, RunStep, WorkflowRun } from "../../api/types";
import { Raw } from "../../json";
import { confirmed } from "../../parts/dialogs";
import { Prose } from "../../parts/widgets";
import { Steps } from "./continue";
import { inOrder } from "./steps";

class Marking {
  readonly steps: Signal<string[]>;
  readonly answer = signal<{ preview?: MarkPreview; error?: string }>({});
  readonly results = new Map<string, string>();
  note = "";
  withoutOutputs = false;

  constructor(
    readonly run: WorkflowRun,
    readonly first: string,
  ) {
    this.steps = signal([first]);
  }

  async choose(steps: string[]): Promise<void> {
    this.steps.value = steps;
    this.answer.value = {};
    this.withoutOutputs = false;
    const asked = requestJson<MarkPreview>(`v1/runs/${this.run.id}:mark-done?dry_run=true`, {
      method: "POST",
      body: { steps, note: "preview" },
    });
    const answer = await asked.then(
      (preview) => ({ preview }),
      (error: unknown) => ({ error: errorText(error) }),
    );
    if (this.steps.value === steps) this.answer.value = answer;
  }

  async commit(): Promise<void> {
    if (this.note.trim() === "") throw new Error("Add a note that explains what was done instead.");
    const steps = this.steps.value;
    const given = [...this.results].filter(([name, text]) => steps.includes(name) && text.trim() !== "");
    const results = Object.fromEntries(given.map(([name, text]) => [name, checked(name, text)]));
    await requestJson(`v1/runs/${this.run.id}:mark-done`, {
      method: "POST",
      body: { steps, note: this.note, results, without_outputs: this.withoutOutputs },
    });
  }
}

function checked(name: string, text: string): Raw {
  try {
    JSON.parse(text);
  } catch {
    throw new Error(`The result of ${name} is not valid JSON. Strings need double quotes.`);
  }
  return new Raw(text);
}

export function canBeMarked(step: RunStep): boolean {
  return step.kind !== "approval" && (step.state === "failed" || step.state === "cancelled");
}

function Outputs({ marking, missing }: { marking: Marking; missing: string[] }) {
  return (
    <>
      {missing.map((text) => (
        <p key={text} class="warning">
          <Prose text={text} />
        </p>
      ))}
      {marking.steps.value
        .filter((name) => !marking.run.steps[name]?.items)
        .map((name) => (
          <label key={name}>
            Result of {name} (JSON)
            <input
              defaultValue={marking.results.get(name) ?? ""}
              onInput={(event) => marking.results.set(name, event.currentTarget.value)}
            />
          </label>
        ))}
      <label class="check">
        <input type="checkbox" onChange={(event) => (marking.withoutOutputs = event.currentTarget.checked)} /> Continue
        without these outputs
      </label>
    </>
  );
}

function Form({ marking }: { marking: Marking }) {
  const steps = marking.steps.value;
  const { preview, error } = marking.answer.value;
  const others = inOrder(marking.run).filter(([name, step]) => name !== marking.first && canBeMarked(step));
  const toggle = (name: string) =>
    void marking.choose(steps.includes(name) ? steps.filter((one) => one !== name) : [...steps, name]);
  return (
    <div class="stack">
      <p>The step won't run again. Your name and note will appear on the run and in the audit log.</p>
      <label>
        Note (what was done instead)
        <input maxLength={500} aria-required onInput={(event) => (marking.note = event.currentTarget.value)} />
      </label>
      {others.map(([name]) => (
        <label key={name} class="check">
          <input type="checkbox" checked={steps.includes(name)} onChange={() => toggle(name)} /> {name} is done, too
        </label>
      ))}
      {preview && preview.missing_outputs.length > 0 && <Outputs marking={marking} missing={preview.missing_outputs} />}
      <div>
        <Steps plan={{ preview: preview?.retry, error }} />
      </div>
    </div>
  );
}

export function markDone(run: WorkflowRun, name: string, onChange: () => void): void {
  const marking = new Marking(run, name);
  void marking.choose([name]);
  confirmed({
    title: `Mark ${name} as done?`,
    body: <Form marking={marking} />,
    verb: "Mark as done and resume",
    act: async () => {
      await marking.commit();
      onChange();
      return `Marked ${marking.steps.value.join(", ")} as done and resumed the run.`;
    },
  });
}
