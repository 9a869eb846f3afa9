// The output of a copy as a table of its last files. The lines themselves are one click away.

import type { ComponentChildren } from "preact";
import { requestText } from "../../api/client";
import type { Job } from "../../api/types";
import { bytes } from "../../format";
import { useResource } from "../../live/resource";
import { Badge, DataTable, type Tone } from "../../parts/widgets";

interface CopiedFile {
  path: string;
  action: string;
  bytes?: number;
  verified?: string;
  error?: string;
  reason?: string;
}

const POLL_MS = 2_000;
const SHOWN = 200;
const TONES: Record<string, Tone> = { copied: "ok", failed: "bad", different: "bad", extra: "warn" };

/** Reads a line of output. The first one may be cut off. */
function fileOf(line: string): CopiedFile[] {
  try {
    const file = JSON.parse(line) as CopiedFile;
    return typeof file.path === "string" && typeof file.action === "string" ? [file] : [];
  } catch {
    return [];
  }
}

export function CopiedFiles({ job, children }: { job: Job; children: ComponentChildren }) {
  const read = (path: string, signal: AbortSignal) => requestText(path, { signal });
  const text = useResource(`v1/jobs/${job.id}/logs?tail=65536`, ["reset"], POLL_MS, { read }).value.value ?? "";
  const files = text.split("\n").flatMap(fileOf).slice(-SHOWN);
  if (files.length === 0) return <>{children}</>;
  return (
    <>
      <div class="copied">
        <DataTable label="Most recent files">
          <table>
            <thead>
              <tr>
                <th scope="col">File</th>
                <th scope="col">Action</th>
                <th scope="col" class="num">
                  Size
                </th>
                <th scope="col">Details</th>
              </tr>
            </thead>
            <tbody>
              {files.map((file, place) => (
                <tr key={place}>
                  <td class="target">{file.path}</td>
                  <td>
                    <Badge word={file.action} tone={TONES[file.action] ?? "calm"} />
                  </td>
                  <td class="num">{bytes(file.bytes)}</td>
                  <td>
                    {file.error ?? file.reason ?? (file.verified && `verified by ${file.verified.replace("_", " ")}`)}
                  </td>
                </tr>
              ))}
            </tbody>
          </table>
        </DataTable>
      </div>
      <details open={job.state === "failed"}>
        <summary>Only the most recent files are listed. Show the full output</summary>
        {children}
      </details>
    </>
  );
}
