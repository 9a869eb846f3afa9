// The files that a step has kept, and those that it got from earlier steps. A bad input is often the cause of a failure.

import { useSignal } from "@preact/signals";
import type { KeptFile, KeptFilePage, WorkflowRun } from "../../api/types";
import { bytes, plural } from "../../format";
import { useResource } from "../../live/resource";
import { Preview } from "./preview";
import { stepsBefore } from "./steps";

const POLL_MS = 30_000;
const SHOWN_AT_FIRST = 12;

function origin({ step, item, from_failure }: KeptFile): string {
  const place = item === null ? step : `${step}[${item}]`;
  return from_failure ? `a failed attempt of ${place}` : place;
}

function keyOf(file: KeptFile): string {
  return `${file.job}/${file.path}`;
}

export function KeptFiles({ run, name }: { run: WorkflowRun; name: string }) {
  const chosen = useSignal<string | null>(null);
  const showsAll = useSignal(false);

  // The list of a whole run can be cut short, so the step's own files are read by themselves.
  const path = `v1/runs/${run.id}/files`;
  const own = useResource<KeptFilePage>(`${path}?step=${name}`, ["reset"], POLL_MS).value.value;
  const all = useResource<KeptFilePage>(path, ["reset"], POLL_MS).value.value;

  // A person approves what all steps have made.
  const before = stepsBefore(run, name);
  const isInput = (file: KeptFile) =>
    run.steps[name]?.kind === "approval" || (before.has(file.step) && !file.from_failure);
  const files = [...(own?.files ?? []), ...(all?.files.filter(isInput) ?? [])];
  if (files.length === 0) return null;

  const shown = showsAll.value ? files : files.slice(0, SHOWN_AT_FIRST);
  const open = files.find((file) => keyOf(file) === chosen.value);
  return (
    <div class="stack">
      <ul class="kept-files" aria-label="Artifacts">
        {shown.map((file) => (
          <li key={keyOf(file)}>
            <button
              type="button"
              aria-pressed={file === open}
              onClick={() => (chosen.value = file === open ? null : keyOf(file))}
            >
              {file.path}{" "}
              <span class="muted">
                {bytes(file.size)}, from {origin(file)}
              </span>
            </button>
          </li>
        ))}
        {shown.length < files.length && (
          <li>
            <button type="button" class="as-link" onClick={() => (showsAll.value = true)}>
              Show {plural(files.length - shown.length, "more file")}
            </button>
          </li>
        )}
        {showsAll.value && all?.has_more && (
          <li class="muted">This run has more artifacts. Select a step to see them.</li>
        )}
      </ul>
      {open && <Preview key={keyOf(open)} file={open} />}
    </div>
  );
}
