// The buttons that start a workflow and pause it.

import { useSignal } from "@preact/signals";
import { Pause, Play } from "lucide-preact";
import { now, requestJson } from "../../api/client";
import type { ParamSpec, Workflow, WorkflowRun } from "../../api/types";
import { Dialog, done, onSingleClick } from "../../parts/dialogs";
import { may } from "../../rights";
import { RunForm } from "./form";
import { dateOf, inZone } from "./history";

interface Props {
  workflow: string;
  label: string;
  /** The parameters of an earlier run, with which the form is filled. */
  values?: Record<string, unknown>;
  /** That run. */
  earlier?: Pick<WorkflowRun, "time" | "local_time" | "created_at">;
}

function pathOf(workflow: string): string {
  return `v1/workflows/${encodeURIComponent(workflow)}`;
}

export function StartButton({ workflow, label, values = {}, earlier }: Props) {
  const form = useSignal<{ params: Record<string, ParamSpec>; zone: string; repeated: Props["earlier"] } | null>(null);
  const close = () => (form.value = null);

  const open = () =>
    done(async () => {
      const newest = await requestJson<Workflow>(pathOf(workflow));
      const earlierValues = new Map(Object.entries(values));
      const filled = Object.entries(newest.params ?? {}).map(([name, param]) => [
        name,
        { ...param, default: earlierValues.get(name) ?? param.default },
      ]);
      const zone = newest.local_zone;
      // A run that was started for "now" earlier today has no time of its own to repeat.
      const isForNow =
        earlier?.time === earlier?.created_at && earlier?.local_time.startsWith(dateOf(inZone(now(), zone)));
      form.value = { params: Object.fromEntries(filled), zone, repeated: isForNow ? undefined : earlier };
      return null;
    });

  return (
    <>
      <button type="button" aria-label={`${label}: ${workflow}`} onClick={open}>
        <Play /> {label}
      </button>
      {form.value !== null && (
        <Dialog title={`Start ${workflow}?`} onClose={close}>
          <p class="dialog-body">This starts a new run of the latest version.</p>
          <RunForm path={pathOf(workflow)} {...form.value} onCancel={close} />
        </Dialog>
      )}
    </>
  );
}

export function PauseButton({
  workflow: { name, paused, queues = [] },
  onChange,
}: {
  workflow: Workflow;
  onChange: () => void;
}) {
  if (!may("operate", ...queues)) return null;

  const verb = paused ? "Resume" : "Pause";
  const toggle = () =>
    done(async () => {
      await requestJson(`${pathOf(name)}:${verb.toLowerCase()}`, { method: "POST" });
      onChange();
      return `${verb}d ${name}.`;
    });
  return (
    <button type="button" aria-label={`${verb} ${name}`} onClick={onSingleClick(toggle)}>
      {paused ? <Play /> : <Pause />} {verb}
    </button>
  );
}
