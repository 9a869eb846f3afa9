// What the list of services and the view of one share: their status, and the actions on them.

import { requestJson } from "../../api/client";
import type { Instance, Service } from "../../api/types";
import { confirmed } from "../../parts/dialogs";
import { Lacks } from "../../parts/lacks";
import { Badge, type Tone } from "../../parts/widgets";
import { may } from "../../rights";
import { plural } from "../../format";

/** Not each change of an instance is an event of its service. */
export const POLL_MS = 2_000;
export const TONES: Record<Service["status"] | Instance["state"], Tone> = {
  stopped: "calm",
  failing: "bad",
  down: "bad",
  degraded: "warn",
  updating: "busy",
  healthy: "ok",
  waiting: "warn",
  starting: "busy",
  stopping: "calm",
  unreachable: "bad",
  unknown: "warn",
};
const EFFECTS = {
  Restart: "The instances will be replaced one at a time.",
  Stop: "All instances will stop until someone starts the service again.",
  Start: "The instances will start again.",
};

export function isTroubled(row: Service): boolean {
  if (row.lacks !== undefined && row.status !== "stopped") return true;
  if (row.rolled_back !== null && row.status !== "stopped") return true;
  return TONES[row.status] === "bad" || TONES[row.status] === "warn";
}

export function Status({ of }: { of: Service }) {
  return (
    <>
      <Badge word={of.status} tone={TONES[of.status]} />
      <Lacks of={of} />
      <LastDeploy of={of} />
    </>
  );
}

function LastDeploy({ of }: { of: Service }) {
  if (of.rolled_back !== null) return <small>Deploy {of.rolled_back.number} failed and was rolled back.</small>;
  if (of.deploy?.state !== "running" || of.status === "stopped" || of.status === "unknown") return null;

  const done = of.instances.filter((one) => one.proven && !one.outdated).length;
  return (
    <small>
      Deploy {of.deploy.number}: {done} of {currentInstances(of).length} instances are healthy.
    </small>
  );
}

function scale({ name, count }: Service, onChange: () => void): void {
  let wanted = String(count);
  confirmed({
    title: `Scale ${name}?`,
    body: (
      <label>
        Number of instances
        <input
          type="number"
          min={1}
          required
          defaultValue={wanted}
          onInput={(event) => (wanted = event.currentTarget.value)}
        />
      </label>
    ),
    verb: "Scale",
    act: async () => {
      const body = { count: Number(wanted) };
      const { status } = await requestJson<Service>(`v1/services/${name}`, { method: "PATCH", body });
      onChange();

      const instances = plural(body.count, "instance");
      return status === "stopped"
        ? `${name} is stopped. It will start with ${instances}.`
        : `Scaling ${name} to ${instances}.`;
    },
  });
}

export function Actions({ of, onChange }: { of: Service; onChange: () => void }) {
  const { name, queue = "default", status } = of;
  if (!may("operate", queue)) return null;

  const button = (verb: keyof typeof EFFECTS) => {
    const act = async () => {
      await requestJson(`v1/services/${name}:${verb.toLowerCase()}`, { method: "POST" });
      onChange();
      return `${name} is ${verb === "Stop" ? "stopping" : `${verb.toLowerCase()}ing`}.`;
    };
    const ask = () =>
      confirmed({
        title: `${verb} ${name}?`,
        body: <p>{EFFECTS[verb]}</p>,
        verb,
        danger: verb === "Stop",
        act,
      });
    return (
      <button type="button" aria-label={`${verb} ${name}`} onClick={ask}>
        {verb}
      </button>
    );
  };
  if (!may("submit", queue)) return status === "stopped" ? null : button("Restart");
  return status === "stopped" ? (
    button("Start")
  ) : (
    <>
      {typeof of.count === "number" && (
        <button type="button" aria-label={`Scale ${name}`} onClick={() => scale(of, onChange)}>
          Scale…
        </button>
      )}
      {button("Restart")}
      {button("Stop")}
    </>
  );
}

/** The instances without those that drain beside their replacement, which is listed next. */
export function currentInstances({ instances }: Service): Instance[] {
  return instances.filter((one, index) => one.number !== instances[index + 1]?.number);
}
