// The form to create or change a schedule. While one types, the API says in words when the schedule runs.

import { type Signal, useSignal } from "@preact/signals";
import { useEffect } from "preact/hooks";
import { fieldErrorText, requestJson, requestText, RequestError, errorText } from "../../api/client";
import type { SchedulePreview, Problem, Schedule } from "../../api/types";
import { moment } from "../../format";
import { isJson, members, pretty, Raw, write } from "../../json";
import { Ago, Loading, Panel, Prose } from "../../parts/widgets";
import { showNotice } from "../../parts/dialogs";
import { How, type Parts, What } from "../submit";
import { BLANK, build, fieldOfPointer, type Form } from "../submit/spec";
import { buildTemplate, type Original, readTemplate } from "../submit/clone";

const DEBOUNCE_MS = 300;
/** The pointers of errors that are shown beside their fields. */
const PLACED = [
  "/name",
  "/cron",
  "/every",
  "/time_zone",
  "/skip_dates",
  "/start_deadline",
  "/random_delay",
  "/alert/to",
  "/alert/late",
];

type Errors = NonNullable<Problem["errors"]>;

type TextField =
  "name" | "cron" | "every" | "timeZone" | "skipDates" | "startDeadline" | "randomDelay" | "alertTo" | "alertLate";

interface Values extends Record<TextField, string> {
  moveSkipped: string;
  missed: string;
  overlap: string;
  /** The job as JSON; `null` while it is in the fields of the form. */
  json: string | null;
}

const NEW: Values = {
  name: "",
  cron: "",
  every: "",
  timeZone: Intl.DateTimeFormat().resolvedOptions().timeZone,
  skipDates: "",
  startDeadline: "",
  randomDelay: "",
  alertTo: "",
  alertLate: "",
  moveSkipped: "",
  missed: "skip",
  overlap: "allow",
  json: null,
};

function list(text: string): string[] {
  return text.split(/[\s,]+/).filter((item) => item !== "");
}

function valuesOf(text: string): Values {
  const known = JSON.parse(text) as Schedule;
  const to = known.alert?.to ?? null;
  return {
    name: known.name,
    cron: known.cron,
    every: known.every ?? "",
    timeZone: known.time_zone,
    skipDates: known.skip_dates.join(", "),
    startDeadline: known.start_deadline ?? "",
    randomDelay: known.random_delay ?? "",
    alertTo: to === null ? "" : to.join(", ") || "none",
    alertLate: known.alert?.late ?? "",
    moveSkipped: known.move_skipped ?? "",
    missed: known.missed,
    overlap: known.overlap,
    json: null,
  };
}

/** The fields that say when the schedule runs. */
function timesOf(now: Values) {
  const holidays = {
    skip_dates: list(now.skipDates),
    ...(now.moveSkipped === "" ? {} : { move_skipped: now.moveSkipped }),
  };
  return {
    cron: now.cron.trim() === "" ? null : now.cron,
    every: now.every.trim() || null,
    time_zone: now.timeZone.trim(),
    ...holidays,
  };
}

function settingsOf(now: Values) {
  const to = now.alertTo.trim() === "" ? null : list(now.alertTo).filter((name) => name !== "none");
  const limits = { start_deadline: now.startDeadline.trim() || null, random_delay: now.randomDelay.trim() || null };
  return {
    ...timesOf(now),
    ...limits,
    missed: now.missed,
    overlap: now.overlap,
    alert: { to, late: now.alertLate.trim() || null },
  };
}

export function pathOf(name: string, rest = ""): string {
  return `v1/schedules/${encodeURIComponent(name)}${rest}`;
}

function jobOf(schedule: string): string {
  return members(schedule).get("job") ?? "{}";
}

/** Everything that saving the form would overwrite. */
function settingsText(schedule: string): string {
  return write(valuesOf(schedule)) + jobOf(schedule);
}

/** Throws unless the schedule is as the form has read it. `null` means that it must not exist yet. */
async function requireUnchanged(name: string, opened: string | null): Promise<void> {
  const current = await requestText(pathOf(name)).catch((error: unknown) => {
    if (error instanceof RequestError && error.status === 404) return null;
    throw error;
  });
  if ((current && settingsText(current)) === (opened && settingsText(opened))) return;

  if (opened === null)
    throw new Error(`schedule ${name} already exists; choose another name, or edit the existing schedule`);
  const what = current === null ? "deleted" : "changed";
  throw new Error(
    `Someone ${what} ${name} after you opened this form, so nothing was saved. Close it and start again.`,
  );
}

/** Edits the schedule `name`, or a new one. */
export function ScheduleForm({ name, onClose }: { name: string | null; onClose: () => void }) {
  const values = useSignal<Values | null>(name === null ? NEW : null);
  const job = useSignal<Form>(BLANK);
  const opened = useSignal<{ text: string; job: Original } | null>(null);
  const touched = useSignal<ReadonlySet<string>>(new Set());
  const errors = useSignal<Errors>([]);
  const trouble = useSignal<string | null>(null);
  const busy = useSignal(false);
  useEffect(() => {
    if (name === null) return;
    requestText(pathOf(name)).then(
      (text) => {
        opened.value = { text, job: readTemplate(jobOf(text)) };
        job.value = opened.value.job.form;
        values.value = valuesOf(text);
      },
      (error: unknown) => (trouble.value = errorText(error)),
    );
  }, [name]);
  const now = values.value;
  if (now === null)
    return trouble.value === null ? (
      <Loading what="the schedule" />
    ) : (
      <p class="field-error" role="alert">
        {trouble.value}
      </p>
    );

  const built = opened.value === null ? build(job.value) : buildTemplate(opened.value.job, job.value);
  const set = (change: Partial<Values>) => {
    values.value = { ...now, ...change };
    errors.value = [];
  };
  const jobFieldOf = (pointer: string) =>
    now.json === null && pointer.startsWith("/job/") ? fieldOfPointer(pointer.slice("/job".length), job.value) : null;
  /** Shows the errors in the job's fields, and returns whether there are none. */
  const checkFields = () => {
    touched.value = new Set(Object.keys(BLANK));
    const wrong = now.json === null ? Object.keys(built.errors)[0] : undefined;
    if (wrong !== undefined) document.getElementById(`field-${wrong}`)?.focus();
    return wrong === undefined;
  };
  // A value that the form can't convert would be missing from the JSON, but an empty field loses nothing.
  const editAsJson = () => {
    const losesValue = (Object.keys(built.errors) as (keyof Form)[]).some((field) => job.value[field] !== BLANK[field]);
    if (losesValue) checkFields();
    else set({ json: pretty(write(built.spec)) });
  };
  const parts: Parts = {
    now: job.value,
    change: (field, value) => {
      job.value = { ...job.peek(), [field]: value };
      errors.value = [];
    },
    leave: (field) => (touched.value = new Set([...touched.peek(), field])),
    errorOf: (field) =>
      errors.value.find((one) => jobFieldOf(one.pointer) === field)?.detail ??
      (touched.value.has(field) ? built.errors[field] : undefined),
  };
  const field = (key: TextField, label: string, pointer: string, hint: string) => {
    const error = errors.value.find((one) => one.pointer.startsWith(pointer))?.detail;
    return (
      <div>
        <label for={`schedule-${key}`}>{label}</label>
        <input
          id={`schedule-${key}`}
          value={now[key]}
          placeholder={hint}
          spellcheck={false}
          disabled={key === "name" && name !== null}
          aria-invalid={error !== undefined}
          onInput={(event) => set({ [key]: event.currentTarget.value })}
        />
        {error && (
          <p class="field-error">
            <Prose text={error} />
          </p>
        )}
      </div>
    );
  };
  const choice = (key: "moveSkipped" | "missed" | "overlap", label: string, all: [string, string][]) => (
    <div>
      <label for={`schedule-${key}`}>{label}</label>
      <select id={`schedule-${key}`} value={now[key]} onChange={(event) => set({ [key]: event.currentTarget.value })}>
        {all.map(([value, said]) => (
          <option key={value} value={value}>
            {said}
          </option>
        ))}
      </select>
    </div>
  );

  const save = async (event: Event) => {
    event.preventDefault();
    if (!checkFields()) return;
    busy.value = true;
    trouble.value = null;
    try {
      const id = now.name.trim();
      if (id === "") throw new Error("enter a name for the schedule");
      if (now.json !== null && !isJson(now.json))
        throw new Error("the job is not valid JSON; check its quotes, commas and brackets");
      await requireUnchanged(id, opened.value?.text ?? null);
      const spec = now.json === null ? built.spec : new Raw(now.json);
      const saved = await requestJson<Schedule>(pathOf(id), { method: "PUT", body: { ...settingsOf(now), job: spec } });
      showNotice([`Saved ${id}.`, ...(saved.warnings ?? []).map(fieldErrorText)].join(" "));
      onClose();
    } catch (error) {
      const found = error instanceof RequestError ? (error.problem?.errors ?? []) : [];
      errors.value = found;
      const rest = found
        .filter((one) => !PLACED.some((pointer) => one.pointer.startsWith(pointer)) && !jobFieldOf(one.pointer))
        .map(fieldErrorText);
      trouble.value = found.length === 0 ? errorText(error) : rest.join("; ") || null;
    }
    busy.value = false;
  };

  return (
    <form class="submit" onSubmit={save} noValidate>
      <div>
        <Panel title={name === null ? "New schedule" : `Schedule ${name}`} id="schedule">
          <div class="stack">
            <div class="fields">
              {field("name", "Schedule name", "/name", "nightly-report")}
              {field("cron", "Cron expression", "/cron", "30 2 * * *")}
              {field("every", "Or an interval", "/every", "90m")}
              {field("timeZone", "Time zone", "/time_zone", "Europe/Paris")}
            </div>
            <div class="fields">
              {choice("missed", "Missed runs", [
                ["skip", "skip"],
                ["once", "run once"],
                ["all", "run all"],
              ])}
              {choice("overlap", "If the previous job is still running", [
                ["allow", "run both"],
                ["forbid", "skip the new one"],
                ["replace", "cancel the old one"],
                ["queue", "wait for it"],
              ])}
            </div>
            <div class="fields">
              {field("skipDates", "Skip these dates", "/skip_dates", "12-25, 2027-01-04")}
              {choice("moveSkipped", "Move skipped runs", [
                ["", "no, but warn"],
                ["before", "to the previous working day"],
                ["after", "to the next working day"],
                ["never", "never"],
              ])}
              {field("startDeadline", "Start deadline", "/start_deadline", "none")}
              {field("randomDelay", "Random delay", "/random_delay", "none")}
            </div>
            <div class="fields">
              {field("alertTo", "Alert channels", "/alert/to", "queue or cluster default")}
              {field("alertLate", "Late after", "/alert/late", "2h")}
            </div>
          </div>
        </Panel>
        {now.json === null ? (
          <>
            <Panel
              title="Job"
              id="what"
              side={
                <button type="button" onClick={editAsJson}>
                  Edit as JSON
                </button>
              }
            >
              <What {...parts} />
            </Panel>
            <Panel title="Options" id="how">
              <How {...parts} isScheduled />
            </Panel>
          </>
        ) : (
          <Panel title="Job" id="what">
            <label for="schedule-job">Job (JSON)</label>
            <textarea
              id="schedule-job"
              rows={16}
              spellcheck={false}
              value={now.json}
              onInput={(event) => set({ json: event.currentTarget.value })}
            />
            {now.json.includes("(left out)") && (
              <p class="note">
                “(left out)” stands for a hidden value, which is preserved. Only an admin can change what the job does
                while keeping hidden values.
              </p>
            )}
          </Panel>
        )}
      </div>
      <div class="submit-side">
        <Panel title="Upcoming runs" id="next">
          <Preview times={timesOf(now)} errors={errors} />
          {trouble.value && (
            <p class="field-error" role="alert">
              <Prose text={trouble.value} />
            </p>
          )}
          <div class="buttons">
            <button type="button" onClick={onClose}>
              {" "}
              Cancel{" "}
            </button>
            <button class="primary" disabled={busy.value}>
              Save schedule
            </button>
          </div>
        </Panel>
      </div>
    </form>
  );
}

/** When the schedule would run, and what is wrong with the expression. */
function Preview({ times, errors }: { times: ReturnType<typeof timesOf>; errors: Signal<Errors> }) {
  const isBlank = times.cron === null && times.every === null;
  const found = useSignal<SchedulePreview | null>(null);
  useEffect(() => {
    const stop = new AbortController();
    const read = async () => {
      try {
        const request = { method: "POST", body: times, signal: stop.signal };
        found.value = isBlank ? null : await requestJson<SchedulePreview>("v1/schedules:preview", request);
      } catch (error) {
        if (stop.signal.aborted) return;
        found.value = null;
        if (error instanceof RequestError) errors.value = error.problem?.errors ?? [];
      }
    };
    const timer = setTimeout(() => void read(), DEBOUNCE_MS);
    return () => {
      stop.abort();
      clearTimeout(timer);
    };
  }, [JSON.stringify(times)]);
  const known = found.value;
  if (known === null)
    return isBlank ? (
      <p class="muted">Enter an interval, or a cron expression (minute, hour, day, month, weekday).</p>
    ) : null;
  return (
    <div id="preview">
      <p class="cron-words">{known.description}</p>
      {known.warnings.map((one) => (
        <p class="warning" role="status" key={one.detail}>
          <Prose text={one.detail} />
        </p>
      ))}
      <ol class="times">
        {known.next.map((at) => (
          <li key={at}>
            <time dateTime={at}>{moment(at)}</time>{" "}
            <span class="muted">
              <Ago at={at} />
            </span>
          </li>
        ))}
      </ol>
      <p class="note">Shown in your time zone.</p>
    </div>
  );
}
