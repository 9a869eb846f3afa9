// The open alerts and the silences, as rows of "Needs attention".

import { signal, type Signal } from "@preact/signals";
import { requestJson } from "../api/client";
import type { Alert, AlertPage, Silence } from "../api/types";
import { count, gist, moment, plural } from "../format";
import { confirmed, done } from "../parts/dialogs";
import { Ago, Badge, Prose } from "../parts/widgets";
import { may, mayEverywhere } from "../rights";
import { hrefOf, hrefOfWorkflow, VIEWS } from "../router";
import { hrefOfRun } from "./schedules/runs";

/** Of each workflow, schedule or queue, so many alerts have a row. */
const SHOWN_PER_GROUP = 5;

type OnChange = () => void;

function inWords(target: string): string {
  return target.replace("/", " ");
}

function hrefOfAlert({ subject, name, whole, job }: Alert): string {
  const id = whole ?? job;
  if (id && subject !== "service") return hrefOfRun(id);
  if (name && subject === "workflow") return hrefOfWorkflow(name);
  return hrefOf(VIEWS.find((view) => view === `${subject}s`) ?? "settings");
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

function dismiss(what: string, ids: string[], onChange: OnChange) {
  const note = signal("");
  confirmed({
    title: `Dismiss ${plural(ids.length, "alert")}?`,
    body: (
      <>
        <p>{what}. The next failure opens it again.</p>
        <Field label="Note" text={note} />
      </>
    ),
    verb: "Dismiss",
    act: async () => {
      await requestJson("v1/alerts:dismiss", { method: "POST", body: { ids, note: note.value } });
      onChange();
      return "Dismissed.";
    },
  });
}

/** A queue as a target also has the alerts of its workflows, so this dismisses by id. */
async function dismissGroup(group: string, onChange: OnChange): Promise<null> {
  const { alerts } = await requestJson<AlertPage>(`v1/alerts?target=${group}`);
  dismiss(
    inWords(group),
    alerts.filter((one) => one.group === group).map((one) => one.id),
    onChange,
  );
  return null;
}

function silence(target: string, onChange: OnChange) {
  const duration = signal("1h");
  const note = signal("");
  confirmed({
    title: `Silence ${inWords(target)}?`,
    body: (
      <>
        <p>Open alerts are sent when it ends.</p>
        <div class="fields">
          <Field label="Duration" text={duration} />
          <Field label="Note" text={note} />
        </div>
      </>
    ),
    verb: "Silence",
    act: async () => {
      await requestJson("v1/silences", {
        method: "POST",
        body: { target, duration: duration.value, note: note.value },
      });
      onChange();
      return "Silenced.";
    },
  });
}

function AlertRow({ alert, onChange }: { alert: Alert; onChange: OnChange }) {
  const canSilence = alert.name !== null && alert.channels.length > 0;
  const mayChange = alert.queue ? may("submit", alert.queue) : mayEverywhere("submit");

  return (
    <li>
      <Badge word={alert.event} tone={alert.event === "waiting" ? "warn" : "bad"} />
      <span>{alert.summary}</span>
      <span class="muted">
        {alert.error && `${gist(alert.error)}, `}
        {alert.count > 1 && `${count(alert.count)} times, `}
        <Ago at={alert.since} />
      </span>
      <a href={hrefOfAlert(alert)}>Show it</a>
      {mayChange && (
        <button
          type="button"
          aria-label={`Dismiss: ${alert.summary}`}
          onClick={() => dismiss(alert.summary, [alert.id], onChange)}
        >
          Dismiss
        </button>
      )}
      {canSilence && mayChange && (
        <button
          type="button"
          aria-label={`Silence ${inWords(alert.group)}`}
          onClick={() => silence(alert.group, onChange)}
        >
          Silence
        </button>
      )}
    </li>
  );
}

function Group({ name, alerts, onChange }: { name: string; alerts: Alert[]; onChange: OnChange }) {
  const shown = alerts.slice(0, SHOWN_PER_GROUP);
  const more = (alerts[0]?.group_total ?? 0) - shown.length;

  return (
    <>
      {shown.map((alert) => (
        <AlertRow key={alert.id} alert={alert} onChange={onChange} />
      ))}
      {more > 0 && (
        <li class="failure">
          <span>
            <Prose text={`and ${count(more)} more: \`relais alerts list --${inWords(name)}\``} />
          </span>
          {may("submit") && (
            <button type="button" onClick={() => done(() => dismissGroup(name, onChange))}>
              Dismiss all of {inWords(name)}
            </button>
          )}
        </li>
      )}
    </>
  );
}

export function AlertRows({ alerts, total, onChange }: { alerts: Alert[]; total: number; onChange: OnChange }) {
  const newestFirst = [...alerts].reverse();
  const totals = new Map(newestFirst.map((one) => [one.group, one.group_total]));
  const inOtherGroups = [...totals.values()].reduce((rest, ofGroup) => rest - ofGroup, total);

  return (
    <>
      {[...totals.keys()].map((name) => (
        <Group key={name} name={name} alerts={newestFirst.filter((one) => one.group === name)} onChange={onChange} />
      ))}
      {inOtherGroups > 0 && (
        <li>
          <span>
            <Prose text={`and ${count(inOtherGroups)} more: \`relais alerts\``} />
          </span>
        </li>
      )}
    </>
  );
}

export function SilenceRow({ of, onChange }: { of: Silence; onChange: OnChange }) {
  const lift = () =>
    done(async () => {
      await requestJson("v1/silences:lift", { method: "POST", body: { target: of.target } });
      onChange();
      return null;
    });

  return (
    <li>
      <Badge word="silenced" tone="calm" />
      <span>
        {inWords(of.target)} until {moment(of.until)}
        {of.note && `: ${of.note}`}
      </span>
      {may("submit") && (
        <button type="button" onClick={lift}>
          End the silence
        </button>
      )}
    </li>
  );
}
