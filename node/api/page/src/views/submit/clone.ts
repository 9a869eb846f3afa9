// The request for a clone of a job. The form has fields for only a part of a job, so only what the user has changed in
// them replaces the original. Pure.

import { readJob } from "../../api/job";
import { members, Raw, write } from "../../json";
import { build, type Built, type Errors, type Form, like } from "./spec";

type Fields = Record<string, unknown>;

/** The job that is cloned. */
export interface Original {
  id: string;
  /** The form as the job fills it. */
  form: Form;
  /** The JSON text of each field that the clone has. */
  fields: Map<string, string>;
}

/** The node keeps these fields by itself. The request has them so that it shows what will run. */
const COPIED = [
  "kind", "name", "queue", "priority", "payload", "files", "timeout", "grace", "retry", "on_disconnect", "unique",
  "concurrency", "requires", "placement", "labels", "metadata", "on_complete", "share",
];
/** Only these kinds run a process, so only they may have `grace`. */
const PROCESS_KINDS: unknown[] = ["exec", "copy"];
const EMPTY = ["null", "[]", "{}"];

/** Reads the response for a job. */
export function readOriginal(text: string): Original {
  const job = readJob(text);
  const all = members(text);
  const fields = new Map([...all].filter(([name, value]) => COPIED.includes(name) && (name === "payload" || !EMPTY.includes(value))));
  const webhook = members(members(all.get("notify") ?? "{}").get("webhook") ?? "{}").get("url");
  if (webhook !== undefined) fields.set("notify", `{"webhook":{"url":${webhook}}}`);
  return { id: job.id, form: like(job), fields };
}

/** The fields of `original`, with those replaced that differ between `before` and `now`. `null` removes a field. */
function changed(original: Map<string, string>, before: Fields, now: Fields): Fields {
  const result: Fields = Object.fromEntries([...original].map(([name, text]) => [name, new Raw(text)]));
  for (const name of Object.keys({ ...before, ...now })) {
    if (write(before[name]) !== write(now[name])) result[name] = now[name] ?? null;
  }
  return result;
}

/** The body of `POST /v1/jobs/{id}:clone`, and the errors in the fields that the user has changed. */
export function buildClone(original: Original, form: Form): Built {
  const before = build(original.form).spec;
  const { spec: now, errors } = build(form);
  const spec = changed(original.fields, before, now);
  const isSameKind = before["kind"] === now["kind"];
  const hasPayloadFields = isSameKind && ["exec", "http"].includes(form.kind);
  for (const name of ["retry", "requires", ...(hasPayloadFields ? ["payload"] : [])]) {
    spec[name] = changed(members(original.fields.get(name) ?? "{}"), (before[name] ?? {}) as Fields, (now[name] ?? {}) as Fields);
  }
  if (!isSameKind && original.fields.has("files")) spec["files"] = null;
  if (!PROCESS_KINDS.includes(now["kind"]) && original.fields.has("grace")) spec["grace"] = null;
  const isNew = (name: keyof Form) => form[name] !== original.form[name] || build(original.form).errors[name] === undefined;
  return { spec, errors: Object.fromEntries(Object.entries(errors).filter(([name]) => isNew(name as keyof Form))) as Errors };
}
