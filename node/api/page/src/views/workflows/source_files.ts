// Reads the files that a workflow sends to its steps.

import { requestJson } from "../../api/client";
import type { FileContents } from "../../api/types";

export interface StoredFile {
  path: string;
  sha256: string;
  size: number;
}

/** A large directory is stored as one file with this path, which lists the real ones. */
const SET_PATH = ".";
const SET_LINE = /^([\da-f]{64}) \d+ (\d+) (.+)$/gm;

type WithFiles = { files?: StoredFile[] } | undefined;

export async function readFile(sha256: string, signal: AbortSignal): Promise<Uint8Array> {
  const body = { files: [sha256] };
  const { contents } = await requestJson<FileContents>("v1/files:read", { method: "POST", body, signal });
  const base64 = (contents as Record<string, string>)[sha256];
  if (base64 === undefined) throw new Error("This file is no longer stored, or your token can't read it.");
  return Uint8Array.from(atob(base64), (char) => char.charCodeAt(0));
}

async function membersOf(set: StoredFile, signal: AbortSignal): Promise<StoredFile[]> {
  const list = new TextDecoder().decode(await readFile(set.sha256, signal));
  return [...list.matchAll(SET_LINE)].map(([, sha256 = "", size, path = ""]) => ({ path, sha256, size: Number(size) }));
}

function distinct(files: StoredFile[]): StoredFile[] {
  return [...new Map(files.map((file) => [`${file.sha256} ${file.path}`, file])).values()];
}

/** Lists the files of all steps by path. `definition` is JSON. */
export async function filesOf(definition: string, signal: AbortSignal): Promise<StoredFile[]> {
  const { defaults, steps = {} } = JSON.parse(definition) as { defaults: WithFiles; steps?: Record<string, WithFiles> };
  const entries = distinct([defaults, ...Object.values(steps)].flatMap((step) => step?.files ?? []));
  const files = await Promise.all(entries.map((entry) => (entry.path === SET_PATH ? membersOf(entry, signal) : entry)));
  return distinct(files.flat()).toSorted((a, b) => a.path.localeCompare(b.path));
}
