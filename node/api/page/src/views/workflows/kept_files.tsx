// The files that a step has kept. An approval shows those of all steps, since they are what a person approves.

import { download } from "../../api/download";
import type { KeptFile, KeptFilePage } from "../../api/types";
import { bytes, plural } from "../../format";
import { useResource } from "../../live/resource";
import { done } from "../../parts/dialogs";

const POLL_MS = 30_000;
const SHOWN_MAX = 20;

function save(file: KeptFile): Promise<null> {
  const name = file.path.slice(file.path.lastIndexOf("/") + 1);
  return download(`v1/jobs/${file.job}/file?path=${encodeURIComponent(file.path)}`, name);
}

function origin({ step, item, from_failure }: KeptFile): string {
  const place = item === null ? step : `${step}[${item}]`;
  return from_failure ? `a failed attempt of ${place}` : place;
}

export function KeptFiles({ run, step }: { run: string; step: string | null }) {
  const query = step === null ? "" : `?step=${step}`;
  const files = useResource<KeptFilePage>(`v1/runs/${run}/files${query}`, ["reset"], POLL_MS).value.value?.files ?? [];
  if (files.length === 0) return null;

  return (
    <ul class="kept-files" aria-label="Kept files">
      {files.slice(0, SHOWN_MAX).map((file) => (
        <li key={file.job + file.path}>
          <button type="button" onClick={() => void done(() => save(file))}>
            Download {file.path}
          </button>
          <span class="muted">
            {bytes(file.size)}, from {origin(file)}
          </span>
        </li>
      ))}
      {files.length > SHOWN_MAX && (
        <li class="muted">
          {plural(files.length - SHOWN_MAX, "more file")}: <code>relais files {run}</code>
        </li>
      )}
    </ul>
  );
}
