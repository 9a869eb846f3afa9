// Converts between a stored connection or channel and the text in its form, and guards against overwriting a change.

import { requestJson } from "../../api/client";
import type { Definition } from "../../api/types";
import type { Field } from "./fields";

type Settings = Record<string, unknown>;

/** What the API reports about a definition, as opposed to what can be set. */
const REPORTED = ["name", "version", "updated_at", "last_used_at", "last_used_by", "used_by", "warnings", "lacks"];
const SECRET_REFERENCE = /^\{\s*"secret"\s*:.*\}$/;

/** The generated type only lists the fields that all definitions share. */
export function settingsOf(existing: Definition | undefined): Settings {
  return Object.fromEntries(Object.entries(existing ?? {}).filter(([name]) => !REPORTED.includes(name)));
}

/** Returns a field's value as the form shows it. */
export function textOf({ name, input }: Field, settings: Settings): string {
  const value = settings[name] ?? "";
  if (Array.isArray(value)) return value.join(", ");
  if (typeof value !== "object") return String(value);

  const { secret, ...rest } = value as { secret?: string };
  return input === "secret" && secret !== undefined && Object.keys(rest).length === 0 ? secret : JSON.stringify(value);
}

function valueOf({ name, input }: Field, text: string): unknown {
  // Leaving the field out would be rejected, because an outbox mustn't be removed by accident.
  if (text === "") return name === "outbox" ? "none" : undefined;
  if (SECRET_REFERENCE.test(text)) return JSON.parse(text);
  if (input === "secret") return { secret: text };
  return input === "number" ? Number(text) : text;
}

/** `PUT` replaces the whole definition, so every value that the user hasn't changed is sent back exactly as it came. */
export function editedSettings(stored: Settings, fields: Field[], given: FormData): Settings {
  const settings = { ...stored };
  for (const field of fields) {
    const text = String(given.get(field.name) ?? "").trim();
    if (text !== textOf(field, stored).trim()) settings[field.name] = valueOf(field, text);
  }
  return settings;
}

/** Leaving `queues` out would keep the stored ones, so an emptied field asks for all queues. */
export function queuesOf(text: string, wasLimited: boolean): string[] | undefined {
  return text.match(/[^\s,]+/g) ?? (wasLimited ? ["*"] : undefined);
}

/** A line break after a password is an accident. A key with several lines may need its last one. */
export function secretOf(text: string): string {
  return text.replace(/^(.*)\n+$/, "$1");
}

/** Throws unless the definition still has this version. `null` means that it must not exist yet. */
export async function requireVersion(tab: string, name: string, version: number | null): Promise<void> {
  const page = await requestJson<Record<string, Definition[]>>(`v1/${tab}`);
  const current = page[tab]?.find((one) => one.name === name)?.version ?? null;
  if (current === version) return;

  if (version === null) throw new Error(`\`${name}\` already exists. Choose another name.`);
  const what = current === null ? "deleted" : "changed";
  throw new Error(
    `Someone ${what} \`${name}\` after you opened this form, so nothing was saved. Close it and start again.`,
  );
}
