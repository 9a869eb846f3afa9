// The dialog that creates a secret, and creates or edits a connection or a channel.

import { useSignal } from "@preact/signals";
import { errorText, requestJson } from "../../api/client";
import type { Definition, SecretPage } from "../../api/types";
import { useResource } from "../../live/resource";
import { Dialog, showNotice } from "../../parts/dialogs";
import { ErrorMessage, Prose } from "../../parts/widgets";
import { type Field, TYPES } from "./fields";
import { test } from "./tests";

export type DefinitionTab = "secrets" | "connections" | "channels";

const POLL_MS = 10_000;

/** What the API reports about a definition, as opposed to what can be set. */
const REPORTED = ["name", "version", "updated_at", "last_used_at", "last_used_by", "used_by", "warnings", "lacks"];

/** The generated type only lists the fields that all definitions share. */
function settingsOf(existing: Definition | undefined): Record<string, unknown> {
  return { ...existing };
}

/** Returns a field's value as the form shows it, or `null` if its input can't represent the value. */
function textOf({ name, input }: Field, existing: Definition | undefined): string | null {
  const value = settingsOf(existing)[name] ?? "";
  if (Array.isArray(value)) return value.join(", ");
  if (typeof value !== "object") return String(value);

  const { secret, ...rest } = value as { secret?: string };
  return input === "secret" && secret !== undefined && Object.keys(rest).length === 0 ? secret : null;
}

/** `PUT` replaces the whole definition, so the settings that the form doesn't show are sent back unchanged. */
function hiddenSettings(existing: Definition | undefined, shown: Field[]): Record<string, unknown> {
  const isHidden = (name: string) => !REPORTED.includes(name) && !shown.some((field) => field.name === name);
  return Object.fromEntries(Object.entries(settingsOf(existing)).filter(([name]) => isHidden(name)));
}

function specOf(fields: Field[], given: FormData): Record<string, unknown> {
  const spec: Record<string, unknown> = {};
  for (const { name, input } of fields) {
    const text = String(given.get(name) ?? "").trim();
    if (text === "") continue;
    if (input === "secret") spec[name] = { secret: text };
    else spec[name] = input === "number" ? Number(text) : text;
  }
  return spec;
}

/** A line break after a password is an accident. A key with several lines may need its last one. */
function secretOf(given: FormData): string {
  return String(given.get("value")).replace(/^(.*)\n+$/, "$1");
}

/** The API's `PUT` would replace an existing definition without asking. */
async function requireNew(tab: DefinitionTab, name: string): Promise<void> {
  const page = await requestJson<Record<DefinitionTab, Definition[]>>(`v1/${tab}`);
  if (page[tab].some((one) => one.name === name)) throw new Error(`\`${name}\` already exists. Choose another name.`);
}

interface Props {
  tab: DefinitionTab;
  existing?: Definition | undefined;
  onClose: () => void;
}

export function DefinitionForm({ tab, existing, onClose }: Props) {
  const types = tab === "secrets" ? {} : TYPES[tab];
  const type = useSignal(String(settingsOf(existing)["type"] ?? Object.keys(types)[0] ?? ""));
  const fields = types[type.value]?.fields.filter((field) => textOf(field, existing) !== null) ?? [];
  const secrets = useResource<SecretPage>("v1/secrets", [], POLL_MS).value.value?.secrets ?? [];

  /** After a test, the definition exists, and the form can correct it. */
  const savedName = useSignal(existing?.name ?? null);
  const isBusy = useSignal(false);
  const success = useSignal("");
  const error = useSignal("");

  const save = async (given: FormData): Promise<Definition> => {
    const name = String(given.get(":name"));
    const path = `v1/${tab}/${encodeURIComponent(name)}`;
    const queues = String(given.get(":queues")).match(/[^\s,]+/g) ?? undefined;
    const settings = { ...hiddenSettings(existing, fields), type: type.value, ...specOf(fields, given) };
    const spec = tab === "secrets" ? { value: secretOf(given) } : settings;

    if (savedName.value === null) await requireNew(tab, name);
    const saved = await requestJson<Definition>(path, { method: "PUT", body: { ...spec, queues } });
    savedName.value = name;
    return saved;
  };
  const submit = async (event: SubmitEvent) => {
    event.preventDefault();
    const wantsTest = event.submitter?.dataset["test"] !== undefined;
    [isBusy.value, success.value, error.value] = [true, "", ""];
    try {
      const saved = await save(new FormData(event.currentTarget as HTMLFormElement));
      if (wantsTest) {
        success.value = await test(tab, saved);
      } else {
        showNotice(`Saved ${saved.name}.`);
        onClose();
      }
    } catch (thrown) {
      error.value = errorText(thrown);
    }
    isBusy.value = false;
  };

  return (
    <Dialog title={existing ? `Edit ${existing.name}` : `New ${tab.slice(0, -1)}`} onClose={onClose}>
      <form onSubmit={(event) => void submit(event)} onInput={() => (success.value = "")}>
        <div class="fields">
          <label>
            Name
            <input
              name=":name"
              defaultValue={existing?.name}
              required
              readOnly={savedName.value !== null}
              autoComplete="off"
            />
          </label>
          {tab === "secrets" ? (
            <label>
              Value
              <textarea name="value" class="concealed" required rows={1} autoComplete="off" spellcheck={false} />
            </label>
          ) : (
            <label>
              Type
              <select
                disabled={existing !== undefined}
                value={type.value}
                onChange={(event) => (type.value = event.currentTarget.value)}
              >
                {Object.entries(types).map(([name, { label }]) => (
                  <option key={name} value={name}>
                    {label}
                  </option>
                ))}
              </select>
            </label>
          )}
          {fields.map((field) => (
            <label key={`${type.value} ${field.name}`}>
              <span>
                {field.label} {!field.required && <span class="muted">(optional)</span>}
              </span>
              <Input field={field} secrets={secrets} value={textOf(field, existing) ?? ""} />
            </label>
          ))}
          <label>
            <span>
              Queues <span class="muted">(optional)</span>
            </span>
            <input name=":queues" defaultValue={existing?.queues.join(", ")} placeholder="etl, reports-*" />
            <small>Only jobs in these queues can use it.</small>
          </label>
        </div>
        {error.value && <ErrorMessage what={error.value} />}
        <p role="status">{isBusy.value ? "Working…" : <Prose text={success.value} />}</p>
        <div class="buttons">
          <button type="button" onClick={onClose}>
            {savedName.value === null ? "Cancel" : "Close"}
          </button>
          {tab !== "secrets" && (
            <button data-test disabled={isBusy.value}>
              Save and test
            </button>
          )}
          <button class="primary" disabled={isBusy.value}>
            Save
          </button>
        </div>
      </form>
    </Dialog>
  );
}

interface InputProps {
  field: Field;
  secrets: Definition[];
  value: string;
}

function Input({ field: { name, required, input, example }, secrets, value }: InputProps) {
  const selected = useSignal(value);
  if (input === "lines") return <textarea name={name} rows={1} defaultValue={value} />;
  if (input === undefined || input === "number")
    return (
      <input
        name={name}
        type={(input ?? "text") as "text"}
        required={required}
        placeholder={example}
        defaultValue={value}
      />
    );

  // The current value is always a choice, even before the secrets are loaded. Otherwise, saving would drop it.
  const offered = input === "secret" ? ["", ...secrets.map((secret) => secret.name)] : input;
  const choices = [...new Set([...offered, value])];
  return (
    <>
      <select
        name={name}
        required={required}
        value={selected.value}
        onChange={(event) => (selected.value = event.currentTarget.value)}
      >
        {choices.map((one) => (
          <option key={one} value={one}>
            {one || (input === "secret" ? "Choose a secret" : "Automatic")}
          </option>
        ))}
      </select>
      {input === "secret" && secrets.length === 0 && <small>Store it on the Secrets tab first.</small>}
    </>
  );
}
