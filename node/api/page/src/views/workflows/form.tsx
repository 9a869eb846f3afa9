// The form that starts a run, made from the parameters of its workflow.

import { useSignal } from "@preact/signals";
import { errorText } from "../../api/client";
import type { ParamSpec, WorkflowRun } from "../../api/types";
import { ErrorMessage } from "../../parts/widgets";
import { go, hrefOfWorkflowRun } from "../../router";
import { dateOf } from "./history";
import { postOnce } from "../../api/once";

function isNumber({ type }: ParamSpec): boolean {
  return type === "integer" || type === "number";
}

/** Whether each line of the field is a string. Otherwise each is a JSON value. */
function hasPlainItems(param: ParamSpec): boolean {
  const known = [...((param.default ?? []) as unknown[]), ...(param.choices ?? [])];
  return known.every((item) => typeof item === "string" && item !== "" && item === item.trim() && !item.includes("\n"));
}

function ListField({ name, param }: { name: string; param: ParamSpec }) {
  const isPlain = hasPlainItems(param);
  const lines = ((param.default ?? []) as unknown[]).map((item) => (isPlain ? item : JSON.stringify(item)));
  return (
    <label>
      {name}
      <textarea name={name} rows={3} defaultValue={lines.join("\n")} required={param.default === undefined} />
      <small>
        {param.description} One {isPlain ? "item" : "JSON value"} per line
        {param.choices && `, of ${param.choices.join(", ")}`}.
      </small>
    </label>
  );
}

function listOf(param: ParamSpec, text: string): unknown[] {
  const lines = text
    .split("\n")
    .map((line) => line.trim())
    .filter((line) => line !== "");
  return hasPlainItems(param) ? lines : lines.map((line): unknown => JSON.parse(line));
}

export function Field({ name, param }: { name: string; param: ParamSpec }) {
  const help = param.description && <small>{param.description}</small>;
  const first = String(param.default ?? "");
  if (param.type === "boolean")
    return (
      <label class="check">
        <input type="checkbox" name={name} defaultChecked={param.default === true} /> {name}
        {help}
      </label>
    );
  if (param.type === "list") return <ListField name={name} param={param} />;
  if (param.choices !== undefined) {
    const choices = [...(param.default === undefined ? [""] : []), ...param.choices.map(String)];
    return (
      <label>
        {name}
        <select name={name} required={param.default === undefined}>
          {choices.map((one) => (
            <option key={one} value={one} selected={one === first}>
              {one}
            </option>
          ))}
        </select>
        {help}
      </label>
    );
  }
  const common = { name, defaultValue: first, required: true };
  if (isNumber(param))
    return (
      <label>
        {name}
        <input {...common} type="number" step={param.type === "number" ? "any" : 1} />
        {help}
      </label>
    );
  if (param.type === "date")
    return (
      <label>
        {name}
        <input {...common} type="date" />
        {help}
      </label>
    );
  // An `input` would join the lines of a text.
  return (
    <label>
      {name}
      <textarea
        {...common}
        class="text"
        rows={first.split("\n").length}
        required={param.default === undefined}
        onKeyDown={submitOnEnter}
      />
      {help}
    </label>
  );
}

/** In a text of one line, Enter does what it does in other fields. Shift and Enter begin a second line. */
function submitOnEnter(event: KeyboardEvent): void {
  const field = event.currentTarget as HTMLTextAreaElement;
  if (event.key !== "Enter" || event.shiftKey || event.isComposing || field.value.includes("\n")) return;
  event.preventDefault();
  field.form?.requestSubmit();
}

function withUnixLineEnds(text: string): string {
  return text.replace(/\r\n?/g, "\n");
}

function valueOf(name: string, param: ParamSpec, text: string | null): unknown {
  if (param.type === "boolean") return text !== null;
  if (param.type === "list") return listOf(param, text ?? "");
  if (param.type === "integer" && !Number.isSafeInteger(Number(text)))
    throw new Error(`${name} is too large to upload from the browser; use \`relais run\`.`);
  if (isNumber(param)) return Number(text);

  // A browser changes the line ends in a field, so a text that nobody has edited is sent as it came.
  const typed = withUnixLineEnds(text ?? "");
  return typeof param.default === "string" && withUnixLineEnds(param.default) === typed ? param.default : typed;
}

export function valuesOf(params: Record<string, ParamSpec>, given: FormData): Record<string, unknown> {
  return Object.fromEntries(
    Object.entries(params).map(([name, param]) => [name, valueOf(name, param, given.get(name) as string | null)]),
  );
}

export function RunForm({
  path,
  params,
  zone,
  repeated,
  onCancel,
}: {
  path: string;
  zone: string;
  params: Record<string, ParamSpec>;
  /** The run that this one repeats. */
  repeated?: Pick<WorkflowRun, "time" | "local_time"> | undefined;
  onCancel?: () => void;
}) {
  const pastDate = repeated && dateOf(repeated.local_time);
  const timeOn = (date: string) => (date === pastDate ? repeated?.time : date);
  const error = useSignal<string | null>(null);
  const isBusy = useSignal(false);
  const start = async (form: HTMLFormElement) => {
    const given = new FormData(form);
    // No parameter's name begins with a colon.
    const date = String(given.get(":date"));
    isBusy.value = true;
    try {
      const body = { params: valuesOf(params, given), time: date === "" ? undefined : timeOn(date) };
      const run = await postOnce<WorkflowRun>(`${path}:run`, body);
      go(hrefOfWorkflowRun(run.id));
    } catch (thrown) {
      error.value = errorText(thrown);
    }
    isBusy.value = false;
  };
  return (
    <form
      class="run-form"
      onSubmit={(event) => {
        event.preventDefault();
        void start(event.currentTarget);
      }}
    >
      {error.value && <ErrorMessage what={error.value} />}
      <div class="fields">
        {Object.entries(params).map(([name, param]) => (
          <Field key={name} name={name} param={param} />
        ))}
        <label>
          <span>
            Run date <span class="muted">(optional)</span>
          </span>
          <input name=":date" type="date" min="1970-01-02" max="9999-12-30" defaultValue={pastDate} />
          <small>
            {repeated ? `This date repeats the run for ${repeated.local_time}` : `In ${zone}`}. Leave it empty to use
            the current time.
          </small>
        </label>
      </div>
      <div class="buttons">
        {onCancel && (
          <button type="button" onClick={onCancel}>
            {" "}
            Cancel{" "}
          </button>
        )}
        <button class="primary" disabled={isBusy.value}>
          Start
        </button>
      </div>
    </form>
  );
}
