// The request for a clone of a job. The form has fields for only a part of a job, so only what the user has changed in
// them replaces the original. Pure.

import { readJob } from "../../api/job";
import { members, Raw, write } from "../../json";
import CLONED_FIELDS from "./cloned_fields.json";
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

const EMPTY = ["null", "[]", "{}"];

/** The fields that the clone of a job of this kind keeps, and those of which a request changes single members. */
function clonedFields(kind: unknown): { kept: string[]; merged: string[] } {
  // All custom kinds have the empty name.
  return Object.entries(CLONED_FIELDS).find(([name]) => name === kind)?.[1] ?? CLONED_FIELDS[""];
}

/** Reads the response for a job. */
export function readOriginal(text: string): Original {
  const job = readJob(text);
  const all = members(text);
  // The node keeps these fields by itself. The request has them so that it shows what will run.
  const { kept } = clonedFields(job.kind);
  const fields = new Map(
    [...all].filter(([name, value]) => kept.includes(name) && (name === "payload" || !EMPTY.includes(value))),
  );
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

/** The members of a value from the form. A payload that was typed as JSON is still text. */
function fieldsOf(value: unknown): Fields {
  if (!(value instanceof Raw)) return (value ?? {}) as Fields;
  return Object.fromEntries([...members(write(value))].map(([name, text]) => [name, new Raw(text)]));
}

/** The body of `POST /v1/jobs/{id}:clone`, and the errors in the fields that the user has changed. */
export function buildClone(original: Original, form: Form): Built {
  const before = build(original.form).spec;
  const { spec: now, errors } = build(form);
  const spec = changed(original.fields, before, now);
  const { kept, merged } = clonedFields(now["kind"]);

  for (const name of merged) {
    const isReplaced = name === "payload" && before["kind"] !== now["kind"];
    if (isReplaced || spec[name] === undefined) continue;
    spec[name] = changed(members(original.fields.get(name) ?? "{}"), fieldsOf(before[name]), fieldsOf(now[name]));
  }
  // The new kind may refuse a field of the old one.
  for (const name of original.fields.keys()) {
    if (!kept.includes(name)) spec[name] = null;
  }

  const isNew = (name: keyof Form) =>
    form[name] !== original.form[name] || build(original.form).errors[name] === undefined;
  return {
    spec,
    errors: Object.fromEntries(Object.entries(errors).filter(([name]) => isNew(name as keyof Form))) as Errors,
  };
}

/** Reads the job of a schedule. Unlike a clone, it keeps all of its fields. */
export function readTemplate(text: string): Original {
  const fields = new Map([...members(text)].filter(([, value]) => value !== "null"));
  return { id: "", form: like(readJob(text)), fields };
}

/** A schedule's job with the user's changes. `PUT` replaces the whole job, so a removed field is left out. */
export function buildTemplate(original: Original, form: Form): Built {
  const { spec, errors } = buildClone(original, form);
  const withoutNulls = (fields: Fields) =>
    Object.fromEntries(Object.entries(fields).filter(([, value]) => value !== null));
  const { merged } = clonedFields(build(form).spec["kind"]);
  for (const name of merged) {
    const value = spec[name];
    if (value && !(value instanceof Raw)) spec[name] = withoutNulls(value as Fields);
  }

  const keepsKind = form.kind === original.form.kind;
  const { kept } = clonedFields(build(original.form).spec["kind"]);
  for (const [name, text] of original.fields) if (keepsKind && !kept.includes(name)) spec[name] = new Raw(text);
  return { spec: withoutNulls(spec), errors };
}
