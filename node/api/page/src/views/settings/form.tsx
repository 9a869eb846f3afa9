// The dialog that creates a secret, and creates or edits a connection or a channel.

import { useSignal } from "@preact/signals";
import { errorText, requestJson } from "../../api/client";
import type { Definition, SecretPage } from "../../api/types";
import { useResource } from "../../live/resource";
import { Dialog, showNotice } from "../../parts/dialogs";
import { ErrorMessage, Prose } from "../../parts/widgets";
import { type Field, TYPES } from "./fields";
import { test } from "./tests";
import type { ComponentProps } from "preact";
import { editedSettings, queuesOf, requireVersion, secretOf, settingsOf, textOf } from "./saving";

export type DefinitionTab = "secrets" | "connections" | "channels";

const POLL_MS = 10_000;

/** Not a password input, which would strip the line breaks from a private key. */
export function SecretInput(attributes: ComponentProps<"textarea">) {
  return <textarea class="concealed" required rows={1} autoComplete="off" spellcheck={false} {...attributes} />;
}

interface Props {
  tab: DefinitionTab;
  existing?: Definition | undefined;
  onClose: () => void;
}

export function DefinitionForm({ tab, existing, onClose }: Props) {
  const types = tab === "secrets" ? {} : TYPES[tab];
  const stored = settingsOf(existing);
  const type = useSignal(String(stored["type"] ?? Object.keys(types)[0] ?? ""));
  const fields = types[type.value]?.fields ?? [];
  const secrets = useResource<SecretPage>("v1/secrets", [], POLL_MS).value.value?.secrets ?? [];

  /** After a test, the definition exists, and the form can correct it. */
  const saved = useSignal(existing ?? null);
  const isBusy = useSignal(false);
  const success = useSignal("");
  const error = useSignal("");

  const save = async (given: FormData): Promise<Definition> => {
    const name = String(given.get(":name"));
    const path = `v1/${tab}/${encodeURIComponent(name)}`;
    const queues = queuesOf(String(given.get(":queues")), Boolean(saved.value?.queues.length));
    const settings = { ...editedSettings(stored, fields, given), type: type.value };
    const spec = tab === "secrets" ? { value: secretOf(String(given.get("value"))) } : settings;

    await requireVersion(tab, name, saved.value?.version ?? null);
    saved.value = await requestJson<Definition>(path, { method: "PUT", body: { ...spec, queues } });
    return saved.value;
  };
  const submit = async (event: SubmitEvent) => {
    event.preventDefault();
    const wantsTest = event.submitter?.dataset["test"] !== undefined;
    [isBusy.value, success.value, error.value] = [true, "", ""];
    try {
      const definition = await save(new FormData(event.currentTarget as HTMLFormElement));
      if (wantsTest) {
        success.value = await test(tab, definition);
      } else {
        showNotice(`Saved ${definition.name}.`);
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
              readOnly={saved.value !== null}
              autoComplete="off"
            />
          </label>
          {tab === "secrets" ? (
            <label>
              Value
              <SecretInput name="value" />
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
              <Input field={field} secrets={secrets} value={textOf(field, stored)} />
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
        <datalist id="secret-references">
          {secrets.map(({ name }) => (
            <option key={name} value={JSON.stringify({ secret: name })} />
          ))}
        </datalist>
        {error.value && <ErrorMessage what={error.value} />}
        <p role="status">{isBusy.value ? "Working…" : <Prose text={success.value} />}</p>
        <div class="buttons">
          <button type="button" onClick={onClose}>
            {saved.value === null ? "Cancel" : "Close"}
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

function Input({ field: { name, required, input, example, acceptsSecret }, secrets, value }: InputProps) {
  const selected = useSignal(value);
  if (input === "lines") return <textarea name={name} rows={1} defaultValue={value} />;
  if (input === undefined || input === "number")
    return (
      <input
        name={name}
        type={(input ?? "text") as "text"}
        required={required}
        placeholder={example}
        list={acceptsSecret ? "secret-references" : undefined}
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
