// Dismissing and silencing alerts. Both count for everybody.

import { signal, type Signal } from "@preact/signals";
import { requestJson } from "../../api/client";
import type { AlertPage, Dismissal, Silence } from "../../api/types";
import { moment, plural } from "../../format";
import { confirmed, done } from "../../parts/dialogs";
import { Prose } from "../../parts/widgets";

type OnChange = () => void;

export function inWords(target: string): string {
  return target.replace("/", " ");
}

function Field({ label, text }: { label: string; text: Signal<string> }) {
  return (
    <label>
      {label}
      <input
        value={text.value}
        onInput={(event) => {
          text.value = event.currentTarget.value;
        }}
      />
    </label>
  );
}

export function dismiss(what: string, ids: string[], onChange: OnChange): void {
  const note = signal("");
  confirmed({
    title: `Dismiss ${plural(ids.length, "alert")}?`,
    body: (
      <div class="stack">
        <p>
          <Prose text={what} />
        </p>
        <p>This applies to everyone. Nothing is retried, and the next failure reopens the alert.</p>
        <Field label="Note" text={note} />
      </div>
    ),
    verb: "Dismiss",
    act: async () => {
      const { dismissed } = await requestJson<Dismissal>("v1/alerts:dismiss", {
        method: "POST",
        body: { ids, note: note.value },
      });
      onChange();
      return `Dismissed ${plural(dismissed.length, "alert")}.`;
    },
  });
}

/** A queue as a target also has the alerts of its workflows, so this dismisses by id. */
export function dismissGroup(group: string, onChange: OnChange): void {
  void done(async () => {
    const { alerts } = await requestJson<AlertPage>(`v1/alerts?target=${group}`);
    dismiss(
      `All alerts for ${inWords(group)}`,
      alerts.filter((one) => one.group === group).map((one) => one.id),
      onChange,
    );
    return null;
  });
}

export function silence(target: string, onChange: OnChange): void {
  const duration = signal("1h");
  const note = signal("");
  confirmed({
    title: `Silence ${inWords(target)}?`,
    body: (
      <div class="stack">
        <p>No messages are sent during the silence. Alerts that are still open when it ends are sent then.</p>
        <div class="fields">
          <Field label="Duration" text={duration} />
          <Field label="Note" text={note} />
        </div>
      </div>
    ),
    verb: "Silence",
    act: async () => {
      const { until } = await requestJson<Silence>("v1/silences", {
        method: "POST",
        body: { target, duration: duration.value, note: note.value },
      });
      onChange();
      return `Silenced until ${moment(until)}.`;
    },
  });
}

export function endSilence(target: string, onChange: OnChange): void {
  void done(async () => {
    await requestJson("v1/silences:lift", { method: "POST", body: { target } });
    onChange();
    return "Ended the silence.";
  });
}
