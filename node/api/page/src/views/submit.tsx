// The form to submit a job. It checks the values while one types, and shows the same request as a command.

import { useComputed, useSignal } from "@preact/signals";
import type { ComponentChildren } from "preact";
import { useEffect } from "preact/hooks";
import { fieldErrorText, requestText, RequestError, token, url, errorText } from "../api/client";
import type { Job } from "../api/types";
import { curl } from "../commands";
import { queues } from "../live/data";
import { Panel, Prose } from "../parts/widgets";
import { Command } from "../parts/command";
import { showNotice } from "../parts/dialogs";
import { submitLimits } from "../rights";
import { go, hrefOfJob, where } from "../router";
import { buildClone, type Original, readOriginal } from "./submit/clone";
import { BLANK, build, type Errors, type Form, fieldOfPointer } from "./submit/spec";
import { postOnce } from "../api/once";

const METHODS = ["GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS"];

export function Submit() {
  const form = useSignal<Form>(BLANK);
  const touched = useSignal<ReadonlySet<string>>(new Set());
  const refused = useSignal<Errors>({});
  const trouble = useSignal<string[]>([]);
  const busy = useSignal(false);
  const original = useSignal<Original | null>(null);
  const built = useComputed(() =>
    original.value === null ? build(form.value) : buildClone(original.value, form.value),
  );
  const model = where.value.query.get("like");
  useEffect(() => {
    if (original.peek() !== null) form.value = BLANK;
    original.value = null;
    if (model === null) return;
    let isWanted = true;
    requestText(`v1/jobs/${encodeURIComponent(model)}`).then(
      (text) => {
        if (!isWanted) return;
        original.value = readOriginal(text);
        form.value = original.value.form;
      },
      (error: unknown) => (trouble.value = [errorText(error)]),
    );
    return () => void (isWanted = false);
  }, [model]);
  const path = original.value === null ? "v1/jobs" : `v1/jobs/${original.value.id}:clone`;

  const now = form.value;
  const change = (name: keyof Form, value: string | boolean) => {
    form.value = { ...form.peek(), [name]: value };
    const { [name]: _, ...rest } = refused.peek();
    refused.value = rest;
  };
  const leave = (name: string) => (touched.value = new Set([...touched.peek(), name]));
  const errorOf = (name: keyof Form) =>
    refused.value[name] ?? (touched.value.has(name) ? built.value.errors[name] : undefined);
  const parts: Parts = { now, change, leave, errorOf };

  const submit = async (event: Event) => {
    event.preventDefault();
    touched.value = new Set(Object.keys(BLANK));
    const first = Object.keys(built.value.errors)[0];
    if (first !== undefined) {
      document.getElementById(`field-${first}`)?.focus();
      return;
    }
    busy.value = true;
    trouble.value = [];
    try {
      const job = await postOnce<Job & { first_id?: string; deduplicated?: boolean }>(path, built.value.spec);
      showNotice(
        job.deduplicated ? "This job was already submitted, so nothing new was created." : "Submitted the job.",
      );
      go(hrefOfJob(job.first_id ?? job.id));
    } catch (error) {
      take(error);
    }
    busy.value = false;
  };

  /** Puts what the API found beside the field that it is about. */
  const take = (error: unknown) => {
    const found = error instanceof RequestError ? (error.problem?.errors ?? []) : [];
    const placed: Errors = {};
    const rest: string[] = found.length === 0 ? [errorText(error)] : [];
    for (const one of found) {
      const place = fieldOfPointer(one.pointer, form.peek());
      if (place === null) rest.push(fieldErrorText(one));
      else placed[place] = one.detail;
    }
    refused.value = placed;
    trouble.value = rest;
  };

  return (
    <form class="submit" onSubmit={submit} noValidate>
      <div>
        <Panel title={original.value === null ? "Job" : "Clone job"} id="what">
          <div class="stack">
            {original.value !== null && (
              <p class="note">
                Anything you don't change here is copied from <a href={hrefOfJob(original.value.id)}>the original</a>,
                including its user, files and webhook. “(left out)” stands for a hidden value, which is preserved. Only
                an admin can change what the job does while keeping hidden values.
              </p>
            )}
            <What {...parts} />
          </div>
        </Panel>
        <Panel title="Options" id="how">
          <How {...parts} />
        </Panel>
      </div>
      <div class="submit-side">
        <Panel title="Equivalent commands" id="same">
          <Command
            label="curl"
            text={curl({ method: "POST", url: url(path), body: built.value.spec, hasToken: token.value !== null })}
          />
          {trouble.value.map((one) => (
            <p class="field-error" role="alert" key={one}>
              <Prose text={one} />
            </p>
          ))}
          <div class="buttons">
            <button class="primary" disabled={busy.value}>
              {busy.value ? "Submitting…" : "Submit job"}
            </button>
          </div>
        </Panel>
      </div>
    </form>
  );
}

export interface Parts {
  now: Form;
  change: (name: keyof Form, value: string | boolean) => void;
  leave: (name: string) => void;
  errorOf: (name: keyof Form) => string | undefined;
}

interface FieldOf extends Parts {
  name: keyof Form;
  label: string;
  hint?: string;
  lines?: number;
  type?: "text" | "datetime-local";
  list?: string;
}

function Field({ name, label, hint, lines, type, list, now, change, leave, errorOf }: FieldOf) {
  const error = errorOf(name);
  useEffect(() => {
    const section = document.getElementById(`field-${name}`)?.closest("details");
    if (section && error !== undefined) section.open = true;
  }, [error]);
  const shared = {
    id: `field-${name}`,
    value: String(now[name]),
    placeholder: hint,
    "aria-invalid": error !== undefined,
    "aria-describedby": error === undefined ? undefined : `error-${name}`,
    onBlur: () => leave(name),
  };
  return (
    <div>
      <label for={`field-${name}`}>{label}</label>
      {lines === undefined ? (
        <input
          {...shared}
          type={type ?? "text"}
          list={list}
          onInput={(event) => change(name, event.currentTarget.value)}
        />
      ) : (
        <textarea
          {...shared}
          rows={lines}
          spellcheck={false}
          onInput={(event) => change(name, event.currentTarget.value)}
        />
      )}
      {error && (
        <p class="field-error" id={`error-${name}`}>
          <Prose text={error} />
        </p>
      )}
    </div>
  );
}

function Choice({
  name,
  label,
  children,
  now,
  change,
}: Parts & { name: keyof Form; label: string; children: ComponentChildren }) {
  return (
    <div>
      <label for={`field-${name}`}>{label}</label>
      <select
        id={`field-${name}`}
        value={String(now[name])}
        onChange={(event) => change(name, event.currentTarget.value)}
      >
        {children}
      </select>
    </div>
  );
}

/** The kind of the job, and its payload. */
export function What(parts: Parts) {
  const { now, change } = parts;
  return (
    <div class="stack">
      {submitLimits() && <p class="note">You may {submitLimits()}.</p>}
      <Choice {...parts} name="kind" label="Kind">
        <option value="exec">exec: run a command</option>
        <option value="http">http: send a request</option>
        <option value="copy">copy: copy files</option>
        <option value="noop">noop: do nothing, for tests</option>
        <option value="external">external: for external workers</option>
        <option value="other">another kind</option>
      </Choice>
      {now.kind === "exec" && (
        <>
          <Field
            {...parts}
            name="command"
            label={now.shell ? "Shell command" : "Command and arguments"}
            hint={now.shell ? "echo hello | tr a-z A-Z" : "python3 report.py --day 'last monday'"}
            lines={3}
          />
          <label class="check">
            <input
              type="checkbox"
              checked={now.shell}
              onChange={(event) => change("shell", event.currentTarget.checked)}
            />{" "}
            Run in a shell (sh -c)
          </label>
          <details>
            <summary>Environment, working directory and standard input</summary>
            <div class="stack">
              <Field
                {...parts}
                name="env"
                label="Environment (one KEY=VALUE per line)"
                hint={'PGPASSWORD={"secret": "db-password"}'}
                lines={3}
              />
              <Field {...parts} name="cwd" label="Working directory" hint="a new private directory" />
              <Field {...parts} name="stdin" label="Standard input" lines={2} />
            </div>
          </details>
        </>
      )}
      {now.kind === "http" && (
        <>
          <Choice {...parts} name="method" label="Method">
            {METHODS.map((one) => (
              <option key={one} value={one}>
                {one}
              </option>
            ))}
          </Choice>
          <Field {...parts} name="url" label="URL" hint="https://example.org/hook" />
          <Field {...parts} name="headers" label="Headers: one on each line, such as Accept: text/csv" lines={2} />
          <Field {...parts} name="body" label="Body" lines={3} />
        </>
      )}
      {now.kind === "copy" && (
        <>
          <Field
            {...parts}
            name="from"
            label="Source: CONNECTION:PATH, a path on the node, or a URL"
            hint="share:export/"
          />
          <Field {...parts} name="to" label="Target" hint="lake:orders/{date}/" />
          <Choice {...parts} name="mode" label="Mode">
            <option value="copy">copy new and changed files</option>
            <option value="sync">sync: also delete files that aren't in the source</option>
            <option value="move">move: delete copied files from the source</option>
            <option value="check">check: only compare</option>
          </Choice>
          <Field {...parts} name="include" label="Only these files (one pattern per line)" hint="**/*.csv" lines={2} />
          <label class="check">
            <input
              type="checkbox"
              checked={now.dryRun}
              onChange={(event) => change("dryRun", event.currentTarget.checked)}
            />{" "}
            Dry run (only report what would happen)
          </label>
        </>
      )}
      {now.kind === "noop" && (
        <div class="fields">
          <Field {...parts} name="sleep" label="Duration" hint="0s" />
          <Field {...parts} name="failTimes" label="Attempts that fail" hint="0" />
        </div>
      )}
      {now.kind === "other" && <Field {...parts} name="otherKind" label="Kind name" hint="greet" />}
      {(now.kind === "other" || now.kind === "external") && (
        <Field {...parts} name="payload" label="Payload (JSON)" lines={6} />
      )}
    </div>
  );
}

/** Everything else. A schedule has its own start times. */
export function How({ isScheduled = false, ...parts }: Parts & { isScheduled?: boolean }) {
  return (
    <div class="stack">
      <div class="fields">
        <Field {...parts} name="name" label="Name" hint="nightly-report" />
        <Field {...parts} name="queue" label="Queue" hint="default" list="known-queues" />
        <Field {...parts} name="priority" label="Priority, 0 to 100" hint="50" />
        <Field {...parts} name="timeout" label="Timeout" hint="none, or e.g. 1h30m" />
        <Field {...parts} name="attempts" label="Maximum attempts" hint="1" />
        <Field {...parts} name="labels" label="Labels" hint="team=data, zone=eu" />
      </div>
      <datalist id="known-queues">
        {queues.value?.map((row) => (
          <option key={row.name} value={row.name} />
        ))}
      </datalist>
      {!isScheduled && <Start {...parts} />}
      <details>
        <summary>{isScheduled ? "Requirements" : "Requirements and idempotency key"}</summary>
        <div class="fields">
          <Field {...parts} name="slots" label="Slots" hint="1" />
          <Field {...parts} name="cpu" label="Cores" hint="not reserved" />
          <Field {...parts} name="memory" label="Memory" hint="not reserved, or e.g. 512MiB" />
          {!isScheduled && <Field {...parts} name="key" label="Idempotency key" hint="none" />}
        </div>
      </details>
    </div>
  );
}

function Start(parts: Parts) {
  const { now } = parts;
  return (
    <div class="fields">
      <Choice {...parts} name="start" label="Start">
        <option value="now">as soon as possible</option>
        <option value="delay">after a delay</option>
        <option value="at">at a specific time</option>
      </Choice>
      {now.start === "delay" && <Field {...parts} name="delay" label="Delay" hint="10m" />}
      {now.start === "at" && <Field {...parts} name="at" label="Time (in your time zone)" type="datetime-local" />}
    </div>
  );
}
