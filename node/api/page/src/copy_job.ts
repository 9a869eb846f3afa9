// The payload and the progress of a copy job, as text. Pure.

import { bytes, count, span } from "./format";

export interface CopyEnd {
  connection?: string;
  path?: string;
  url?: string;
  include?: string[];
}

export interface CopyPayload {
  from?: CopyEnd;
  to?: CopyEnd;
  mode?: string;
  delete?: object;
  dry_run?: boolean;
}

/** Reads `CONNECTION:PATH`, an absolute path or a URL. */
export function parseEnd(text: string): CopyEnd | null {
  if (/^https?:\/\//.test(text)) return { url: text };
  if (text.startsWith("/")) return { path: text };
  const [, connection, path] = /^([\w.-]+):(?!\/\/)(.*)$/.exec(text) ?? [];
  return connection === undefined ? null : { connection, path: path ?? "" };
}

export function endText({ connection, path, url }: CopyEnd): string {
  return url ?? `${connection ? `${connection}:` : ""}${path ?? ""}`;
}

/** Describes the progress that a copy reports. Any other text stays as it is. */
export function progressText(progress: string): string {
  try {
    const now = JSON.parse(progress) as Record<
      "bytes" | "bytes_total" | "files" | "files_total" | "bytes_per_second" | "seconds_left",
      number
    >;
    if (typeof now.bytes_total !== "number" || typeof now.files_total !== "number") return progress;
    const percent = now.bytes_total === 0 ? "" : `${Math.floor((100 * now.bytes) / now.bytes_total)} %: `;
    const speed = now.seconds_left ? `, ${bytes(now.bytes_per_second)}/s, ${span(now.seconds_left * 1_000)} left` : "";
    return `${percent}${count(now.files)} of ${count(now.files_total)} files, ${bytes(now.bytes)} of ${bytes(now.bytes_total)}${speed}`;
  } catch {
    return progress;
  }
}
