// The dialog that creates a secret, a connection or a channel.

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

export function DefinitionForm({ tab, onClose }: { tab: DefinitionTab; onClose: () => void }) {
  const types = tab === "secrets" ? {} : TYPES[tab];
  const type = useSignal(Object.keys(types)[0] ?? "");
  const fields = types[type.value]?.fields ?? [];
  const secrets = useResource<SecretPage>("v1/secrets", [], POLL_MS).value.value?.secrets ?? [];

  /** After a test, the definition exists, and the form can correct it. */
  const savedName = useSignal<string | null>(null);
  const isBusy = useSignal(false);
  const success = useSignal("");
  const error = useSignal("");

  const save = async (given: FormData): Promise<Definition> => {
    const name = String(given.get(":name"));
    const path = `v1/${tab}/${encodeURIComponent(name)}`;
    const queues = String(given.get(":queues")).match(/[^\s,]+/g) ?? undefined;
    const spec = tab === "secrets" ? { value: secretOf(given) } : { type: type.value, ...specOf(fields, given) };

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
    <Dialog title={`New ${tab.slice(0, -1)}`} onClose={onClose}>
      <form onSubmit={(event) => void submit(event)}>
        <div class="fields">
          <label>
            Name
            <input name=":name" required readOnly={savedName.value !== null} autoComplete="off" />
          </label>
          {tab === "secrets" ? (
            <label>
              Value
              <textarea name="value" class="concealed" required rows={1} autoComplete="off" spellcheck={false} />
            </label>
          ) : (
            <label>
              Type
              <select value={type.value} onChange={(event) => (type.value = event.currentTarget.value)}>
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
              <Input field={field} secrets={secrets} />
            </label>
          ))}
          <label>
            <span>
              Queues <span class="muted">(optional)</span>
            </span>
            <input name=":queues" placeholder="etl, reports-*" />
            <small>Only work in these queues can use it.</small>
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

function Input({ field: { name, required, input, example }, secrets }: { field: Field; secrets: Definition[] }) {
  if (input === "lines") return <textarea name={name} rows={1} />;
  if (input === undefined || input === "number")
    return <input name={name} type={(input ?? "text") as "text"} required={required} placeholder={example} />;

  const choices = input === "secret" ? ["", ...secrets.map((secret) => secret.name)] : input;
  return (
    <>
      <select name={name} required={required}>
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
