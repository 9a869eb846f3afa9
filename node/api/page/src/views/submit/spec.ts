// The job spec from the form, and its errors. Pure. Durations and sizes are left to the API.

import type { ExactJob } from "../../api/types";
import { type CopyEnd, type CopyPayload, endText, parseEnd } from "../../copy_job";
import { isJson, members, pretty, Raw } from "../../json";

export interface Form {
  kind: string;
  otherKind: string;
  shell: boolean;
  command: string;
  env: string;
  cwd: string;
  stdin: string;
  method: string;
  url: string;
  headers: string;
  body: string;
  /** Whether the job that the form was filled from has JSON as its body, and not a text. */
  isJsonBody: boolean;
  from: string;
  to: string;
  mode: string;
  include: string;
  dryRun: boolean;
  /** The JSON of the copy that the form was filled from, for the fields that it does not show. */
  copyModel: string;
  sleep: string;
  failTimes: string;
  payload: string;
  name: string;
  queue: string;
  priority: string;
  start: "now" | "delay" | "at";
  delay: string;
  at: string;
  timeout: string;
  attempts: string;
  labels: string;
  slots: string;
  cpu: string;
  memory: string;
  key: string;
}

export const BLANK: Form = {
  kind: "exec",
  otherKind: "",
  shell: true,
  command: "",
  env: "",
  cwd: "",
  stdin: "",
  method: "GET",
  url: "",
  headers: "",
  body: "",
  isJsonBody: false,
  sleep: "",
  failTimes: "",
  payload: "{}",
  from: "",
  to: "",
  mode: "copy",
  include: "",
  dryRun: false,
  copyModel: "{}",
  name: "",
  queue: "",
  priority: "",
  start: "now",
  delay: "",
  at: "",
  timeout: "",
  attempts: "",
  labels: "",
  slots: "",
  cpu: "",
  memory: "",
  key: "",
};

export type Errors = Partial<Record<keyof Form, string>>;

export interface Built {
  spec: Record<string, unknown>;
  errors: Errors;
}

/** Where in the form a JSON pointer of the API's answer is. */
const PLACES: readonly [RegExp, keyof Form][] = [
  [/^\/payload\/command/, "command"],
  [/^\/payload\/env/, "env"],
  [/^\/payload\/cwd/, "cwd"],
  [/^\/payload\/stdin/, "stdin"],
  [/^\/payload\/method/, "method"],
  [/^\/payload\/url/, "url"],
  [/^\/payload\/headers/, "headers"],
  [/^\/payload\/body/, "body"],
  [/^\/payload\/from\/include/, "include"],
  [/^\/payload\/from/, "from"],
  [/^\/payload\/to/, "to"],
  [/^\/payload\/sleep/, "sleep"],
  [/^\/payload\/fail_times/, "failTimes"],
  [/^\/payload/, "payload"],
  [/^\/kind/, "otherKind"],
  [/^\/name/, "name"],
  [/^\/queue/, "queue"],
  [/^\/priority/, "priority"],
  [/^\/delay/, "delay"],
  [/^\/run_at/, "at"],
  [/^\/timeout/, "timeout"],
  [/^\/retry/, "attempts"],
  [/^\/labels/, "labels"],
  [/^\/requires\/cpu/, "cpu"],
  [/^\/requires\/memory/, "memory"],
  [/^\/requires/, "slots"],
  [/^\/idempotency_key/, "key"],
];

export function fieldOfPointer(pointer: string, form: Form): keyof Form | null {
  const found = PLACES.find(([pattern]) => pattern.test(pointer))?.[1] ?? null;
  if (found === "payload" && !["other", "external"].includes(form.kind)) return null;
  return found === "otherKind" && form.kind !== "other" ? null : found;
}

/** Splits text into words as a shell does, with quotes and backslashes. */
export function splitWords(text: string): string[] | null {
  const words: string[] = [];
  let word: string | null = null;
  let quote = "";
  for (let place = 0; place < text.length; place += 1) {
    const char = text.charAt(place);
    if (char === "\\" && quote !== "'") {
      place += 1;
      if (place >= text.length) return null;
      word = (word ?? "") + text.charAt(place);
    } else if (quote !== "") {
      if (char === quote) quote = "";
      else word = (word ?? "") + char;
    } else if (char === "'" || char === '"') {
      quote = char;
      word ??= "";
    } else if (/\s/.test(char)) {
      if (word !== null) words.push(word);
      word = null;
    } else word = (word ?? "") + char;
  }
  if (quote !== "") return null;
  if (word !== null) words.push(word);
  return words;
}

/** Parses lines of `KEY=VALUE`, or with another separator. Also returns the first invalid line. */
function pairs(text: string, mark: string): { made: Record<string, string>; wrong: string | null } {
  const made: Record<string, string> = {};
  for (const line of text
    .split("\n")
    .map((one) => one.trim())
    .filter((one) => one !== "")) {
    const at = line.indexOf(mark);
    if (at < 1) return { made, wrong: line };
    made[line.slice(0, at).trim()] = line.slice(at + 1).trim();
  }
  return { made, wrong: null };
}

/** A value that is written as `{"secret": "name"}` names a secret. */
function textOrSecret(text: string): unknown {
  try {
    const value = JSON.parse(text) as Record<string, unknown>;
    const isSecret =
      typeof value["secret"] === "string" &&
      Object.keys(value).every((key) => ["secret", "prefix", "file"].includes(key));
    return isSecret ? value : text;
  } catch {
    return text;
  }
}

function withSecrets(values: Record<string, string>): Record<string, unknown> {
  return Object.fromEntries(Object.entries(values).map(([key, text]) => [key, textOrSecret(text)]));
}

function whole(text: string, least: number, most: number): number | null {
  return /^\d+$/.test(text) && Number(text) >= least && Number(text) <= most ? Number(text) : null;
}

export function build(form: Form): Built {
  const errors: Errors = {};
  const spec: Record<string, unknown> = { kind: form.kind === "other" ? form.otherKind.trim() : form.kind };
  if (form.kind === "other" && form.otherKind.trim() === "") errors.otherKind = "is required";
  spec["payload"] = payloadOf(form, errors);
  commonOf(form, spec, errors);
  return { spec, errors };
}

function payloadOf(form: Form, errors: Errors): unknown {
  if (form.kind === "exec") return execOf(form, errors);
  if (form.kind === "http") return httpOf(form, errors);
  if (form.kind === "copy") return copyOf(form, errors);
  if (form.kind === "noop") {
    const payload: Record<string, unknown> = {};
    if (form.sleep !== "") payload["sleep"] = form.sleep;
    number(form, "failTimes", 0, 65_535, (value) => (payload["fail_times"] = value), errors);
    return payload;
  }
  try {
    JSON.parse(form.payload);
    // As it was typed: JavaScript would change the digits of large numbers.
    return new Raw(form.payload.trim());
  } catch {
    errors.payload = "is not valid JSON; check its quotes, commas and brackets";
    return null;
  }
}

function execOf(form: Form, errors: Errors): Record<string, unknown> {
  const payload: Record<string, unknown> = {};
  const words = form.shell ? ["sh", "-c", form.command] : splitWords(form.command);
  if (form.command.trim() === "") errors.command = "is required";
  else if (words === null) errors.command = "has an unclosed quote or a trailing backslash";
  payload["command"] = words ?? [];
  const env = pairs(form.env, "=");
  const own = Object.keys(env.made).find((name) => name.startsWith("RELAIS_"));
  if (env.wrong !== null) errors.env = `“${env.wrong}” is not KEY=VALUE`;
  else if (own !== undefined) errors.env = `${own} is reserved: Relais sets it`;
  else if (form.env.trim() !== "") payload["env"] = withSecrets(env.made);
  if (form.cwd !== "" && !form.cwd.startsWith("/"))
    errors.cwd = "must be an absolute path, or empty for a private directory";
  else if (form.cwd !== "") payload["cwd"] = form.cwd;
  if (form.stdin !== "") payload["stdin"] = textOrSecret(form.stdin);
  return payload;
}

function copyOf(form: Form, errors: Errors): Record<string, unknown> {
  const end = (field: "from" | "to"): CopyEnd | null => {
    const found = parseEnd(form[field].trim());
    if (found === null) errors[field] = "must be CONNECTION:PATH, an absolute path or a URL";
    return found;
  };
  const { delete: guard, ...model } = JSON.parse(form.copyModel) as CopyPayload;
  const { connection: _connection, path: _path, url: _url, include: _include, ...filters } = model.from ?? {};
  const { connection: _toConnection, path: _toPath, url: _toUrl, ...target } = model.to ?? {};
  const include = form.include
    .split("\n")
    .map((line) => line.trim())
    .filter((line) => line !== "");
  const from = { ...end("from"), ...filters, ...(include.length > 0 && { include }) };
  return {
    ...model,
    ...(form.mode === "sync" && guard && { delete: guard }),
    from,
    to: { ...end("to"), ...target },
    mode: form.mode,
    dry_run: form.dryRun,
  };
}

function httpOf(form: Form, errors: Errors): Record<string, unknown> {
  const payload: Record<string, unknown> = { url: textOrSecret(form.url) };
  if (typeof payload["url"] === "string" && !/^https?:\/\/[^/\s]+/.test(form.url))
    errors.url = 'must be an http or https URL, or {"secret": "name"}';
  if (form.method !== "GET") payload["method"] = form.method;
  const headers = pairs(form.headers, ":");
  if (headers.wrong !== null) errors.headers = `“${headers.wrong}” is not Name: value`;
  else if (form.headers.trim() !== "") payload["headers"] = withSecrets(headers.made);
  if (form.body !== "") payload["body"] = form.isJsonBody && isJson(form.body) ? new Raw(form.body.trim()) : form.body;
  return payload;
}

function commonOf(form: Form, spec: Record<string, unknown>, errors: Errors): void {
  const name = form.name.trim();
  if ([...name].length > 200) errors.name = "must be at most 200 characters long";
  else if (name !== "") spec["name"] = name;
  if (form.queue !== "" && !/^[a-z0-9][a-z0-9._-]{0,63}$/.test(form.queue))
    errors.queue = "must start with a letter or digit, use only a-z 0-9 . _ - and be at most 64 characters long";
  else if (form.queue !== "") spec["queue"] = form.queue;
  number(form, "priority", 0, 100, (value) => (spec["priority"] = value), errors);
  if (form.start === "delay") {
    if (form.delay === "") errors.delay = "must be a duration, such as 10m";
    else spec["delay"] = form.delay;
  }
  if (form.start === "at") {
    const at = new Date(form.at);
    if (form.at === "" || Number.isNaN(at.getTime())) errors.at = "is required";
    else spec["run_at"] = at.toISOString();
  }
  if (form.timeout !== "") spec["timeout"] = form.timeout;
  number(form, "attempts", 1, 10_000, (value) => (spec["retry"] = { max_attempts: value }), errors);
  const labels = pairs(form.labels.replaceAll(",", "\n"), "=");
  if (labels.wrong !== null) errors.labels = `“${labels.wrong}” is not key=value`;
  else if (Object.keys(labels.made).length > 16) errors.labels = "can have at most 16 labels";
  else if (form.labels.trim() !== "") spec["labels"] = labels.made;
  requiresOf(form, spec, errors);
  if (form.key !== "") spec["idempotency_key"] = form.key;
}

function requiresOf(form: Form, spec: Record<string, unknown>, errors: Errors): void {
  const requires: Record<string, unknown> = {};
  number(form, "slots", 1, 10_000, (value) => (requires["slots"] = value), errors);
  if (form.cpu !== "" && !(Number(form.cpu) > 0)) errors.cpu = "must be a number of cores, such as 1.5";
  else if (form.cpu !== "") requires["cpu"] = Number(form.cpu);
  if (form.memory !== "") requires["memory"] = form.memory;
  if (Object.keys(requires).length > 0) spec["requires"] = requires;
}

function number(
  form: Form,
  field: "failTimes" | "priority" | "attempts" | "slots",
  least: number,
  most: number,
  take: (value: number) => void,
  errors: Errors,
): void {
  const text = form[field];
  if (text === "") return;
  const value = whole(text, least, most);
  if (value === null) errors[field] = `must be a whole number from ${least} to ${most}`;
  else take(value);
}

/** A form with the values of a job. */
export function like(
  job: Pick<
    ExactJob,
    "kind" | "name" | "queue" | "priority" | "payload" | "timeout" | "labels" | "retry" | "requires" | "exact"
  >,
): Form {
  const form: Form = { ...BLANK };
  const payload = (job.payload ?? {}) as Record<string, unknown>;
  const lines = (of: unknown, mark: string) =>
    Object.entries((of ?? {}) as Record<string, string>)
      .map(([key, value]) => `${key}${mark}${text(value)}`)
      .join("\n");
  const text = (of: unknown) =>
    of === undefined || of === null ? "" : typeof of === "string" ? of : JSON.stringify(of);
  form.kind = ["exec", "http", "noop", "external"].includes(job.kind) ? job.kind : "other";
  const copy = payload as CopyPayload;
  if (job.kind === "copy" && copy.from && copy.to) {
    form.kind = "copy";
    [form.from, form.to, form.mode] = [endText(copy.from), endText(copy.to), copy.mode ?? "copy"];
    [form.include, form.dryRun, form.copyModel] = [
      [copy.from.include ?? []].flat().join("\n"),
      copy.dry_run === true,
      job.exact.payload,
    ];
  }
  if (form.kind === "other") form.otherKind = job.kind;
  form.payload = pretty(job.exact.payload);
  if (form.kind === "exec") {
    const command = (payload["command"] ?? []) as string[];
    form.shell = command.length === 3 && command[0] === "sh" && command[1] === "-c";
    form.command = form.shell
      ? (command[2] ?? "")
      : command.map((word) => (/^[\w@%+=:,./-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`)).join(" ");
    form.env = lines(payload["env"], "=");
    form.cwd = text(payload["cwd"]);
    form.stdin = text(payload["stdin"]);
  }
  if (form.kind === "http") {
    form.method = text(payload["method"]) || "GET";
    form.url = text(payload["url"]);
    form.headers = lines(payload["headers"], ": ");
    form.isJsonBody = typeof (payload["body"] ?? "") !== "string";
    form.body = form.isJsonBody ? (members(job.exact.payload).get("body") ?? "") : text(payload["body"]);
  }
  form.sleep = text(payload["sleep"]);
  form.failTimes = text(payload["fail_times"]);
  form.name = job.name ?? "";
  form.queue = job.queue === "default" ? "" : job.queue;
  form.priority = job.priority === 50 ? "" : String(job.priority);
  form.timeout = job.timeout ?? "";
  form.attempts = job.retry.max_attempts === 1 ? "" : String(job.retry.max_attempts);
  form.labels = Object.entries(job.labels)
    .map(([key, value]) => `${key}=${value}`)
    .join(", ");
  form.slots = job.requires.slots === 1 ? "" : String(job.requires.slots);
  form.cpu = job.requires.cpu === null ? "" : String(job.requires.cpu);
  form.memory = job.requires.memory ?? "";
  return form;
}
