// The services, one in each row: how it fares, where its instances run, and the actions on it.

import { requestJson } from "../api/client";
import type { Instance, Service, ServicePage } from "../api/types";
import { useResource } from "../live/resource";
import { confirmed } from "../parts/dialogs";
import { Lacks } from "../parts/lacks";
import { Ago, Badge, DataTable, Empty, ErrorMessage, Loading, Prose, type Tone } from "../parts/widgets";
import { may } from "../rights";
import { hrefOfJob } from "../router";
import { DeployHistory, LastDeploy } from "./deploys";

/** Not each change of an instance is an event of its service. */
const POLL_MS = 2_000;
const TONES: Record<Service["status"] | Instance["state"], Tone> = {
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
  Restart: "Its instances are replaced, one after the other.",
  Stop: "All its instances stop, until somebody starts it again.",
  Start: "Its instances start again.",
};

export function isTroubled(row: Service): boolean {
  if (row.lacks !== undefined && row.status !== "stopped") return true;
  if (row.rolled_back !== null && row.status !== "stopped") return true;
  return TONES[row.status] === "bad" || TONES[row.status] === "warn";
}

export function Services() {
  const { value, error, again } = useResource<ServicePage>(
    "v1/services?consistency=local",
    ["service.", "reset"],
    POLL_MS,
  );
  if (value.value === null)
    return error.value === null ? <Loading what="services" /> : <ErrorMessage what={error.value} onAgain={again} />;
  const rows = [...value.value.services].sort((a, b) => Number(isTroubled(b)) - Number(isTroubled(a)));
  if (rows.length === 0) {
    return (
      <Empty title="No services yet">
        <p>
          A service is a program that Relais keeps running. <code>relais services set</code> creates one.
        </p>
      </Empty>
    );
  }
  const button = ({ name, queue = "default" }: Service, verb: keyof typeof EFFECTS) => {
    const act = async () => {
      await requestJson(`v1/services/${name}:${verb.toLowerCase()}`, { method: "POST" });
      again();
      return `${name} is ${verb === "Stop" ? "stopping" : `${verb.toLowerCase()}ing`}.`;
    };
    const ask = () =>
      confirmed({
        title: `${verb} ${name}?`,
        body: <p>{EFFECTS[verb]}</p>,
        verb: `${verb} it`,
        danger: verb === "Stop",
        act,
      });
    return (
      may("submit", queue) && (
        <button type="button" aria-label={`${verb} ${name}`} onClick={ask}>
          {verb}
        </button>
      )
    );
  };
  return (
    <>
      {error.value && <ErrorMessage what={error.value} onAgain={again} />}
      <DataTable label="Services">
        <table class="schedules">
          <thead>
            <tr>
              <th scope="col">Service</th>
              <th scope="col">Status</th>
              <th scope="col">Instances</th>
              <th scope="col">
                <span class="offscreen">Actions</span>
              </th>
            </tr>
          </thead>
          <tbody>
            {rows.map((row) => (
              <tr key={row.name} id={`service-${row.name}`}>
                <th scope="row">
                  {row.name}
                  <small>{row.command.join(" ").slice(0, 80)}</small>
                </th>
                <td class="schedule-status">
                  <Badge word={row.status} tone={TONES[row.status]} />
                  <Lacks of={row} />
                  <LastDeploy of={row} />
                </td>
                <td>
                  <div>
                    {row.instances.map((one) => (
                      <InstanceLine key={one.job} one={one} />
                    ))}
                    <DeployHistory of={row} onChange={again} />
                  </div>
                </td>
                <td class="acts">
                  {row.status === "stopped" ? (
                    button(row, "Start")
                  ) : (
                    <>
                      {button(row, "Restart")}
                      {button(row, "Stop")}
                    </>
                  )}
                </td>
              </tr>
            ))}
          </tbody>
        </table>
      </DataTable>
    </>
  );
}

function InstanceLine({ one }: { one: Instance }) {
  return (
    <div>
      <Badge word={one.state} tone={TONES[one.state]} />{" "}
      <a href={hrefOfJob(one.job)}>{one.node === null ? "its job" : `on ${one.node}`}</a> {one.address}
      {one.started_at !== null && (
        <span class="muted">
          {" "}
          started <Ago at={one.started_at} />
        </span>
      )}
      {one.reason !== null && (
        <small>
          <Prose text={one.reason} />
        </small>
      )}
      {one.outdated_secrets.length > 0 && (
        <small>Until a restart, it has an older value of {one.outdated_secrets.join(", ")}.</small>
      )}
      {one.error !== null && (
        <small>
          Last failure: <Prose text={one.error} />
        </small>
      )}
    </div>
  );
}
