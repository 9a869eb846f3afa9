// The services, one in each row: how it fares, where its instances run, and the actions on it.

import type { Service, ServicePage } from "../api/types";
import { quoted } from "../commands";
import { useResource } from "../live/resource";
import { DataTable, Empty, ErrorMessage, Loading, Prose } from "../parts/widgets";
import { hrefOfService } from "../router";
import { Actions, currentInstances, isTroubled, POLL_MS, Status } from "./services/parts";

export function Services() {
  const { value, error, again } = useResource<ServicePage>(
    "v1/services?consistency=local",
    ["service.", "reset"],
    POLL_MS,
  );
  if (value.value === null)
    return error.value === null ? <Loading what="services" /> : <ErrorMessage what={error.value} onAgain={again} />;

  const rows = value.value.services.toSorted((a, b) => Number(isTroubled(b)) - Number(isTroubled(a)));
  if (rows.length === 0) {
    return (
      <Empty title="No services yet">
        <p>
          A service is a program that Relais keeps running. Create one with <code>relais services set</code>.
        </p>
      </Empty>
    );
  }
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
                  <a href={hrefOfService(row.name)}>{row.name}</a>
                  <small>{row.command.map(quoted).join(" ").slice(0, 80)}</small>
                </th>
                <td class="schedule-status">
                  <Status of={row} />
                </td>
                <td>
                  <Instances of={row} />
                </td>
                <td class="acts">
                  <Actions of={row} onChange={again} />
                </td>
              </tr>
            ))}
          </tbody>
        </table>
      </DataTable>
    </>
  );
}

function Instances({ of }: { of: Service }) {
  const instances = currentInstances(of);
  const nodes = [...new Set(instances.flatMap(({ node }) => node ?? []))];
  const trouble = instances.map((one) => one.reason ?? one.error).find((text) => text !== null);
  return (
    <>
      {of.healthy} of {instances.length} healthy{nodes.length > 0 && <span class="muted">, on {nodes.join(", ")}</span>}
      {trouble && (
        <small>
          <Prose text={trouble} />
        </small>
      )}
    </>
  );
}
