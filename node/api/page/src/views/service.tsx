// One service: its instances, the output of one of them, and its deploys.

import { useSignal } from "@preact/signals";
import { readFullPage } from "../api/job_pages";
import type { Instance, JobPage, Service } from "../api/types";
import { quoted } from "../commands";
import { useResource } from "../live/resource";
import { JobOutput } from "../parts/job_output";
import { ProjectLine } from "../parts/project";
import { Ago, Badge, DataTable, Empty, ErrorMessage, Loading, Panel, Prose } from "../parts/widgets";
import { hrefOfJob, hrefOfNode } from "../router";
import { Deploys } from "./services/deploys";
import { Actions, POLL_MS, Status, TONES } from "./services/parts";

export function ServiceView({ name }: { name: string }) {
  const { value, error, again } = useResource<Service>(
    `v1/services/${encodeURIComponent(name)}?consistency=local`,
    ["service.", "reset"],
    POLL_MS,
  );
  const service = value.value;
  if (service === null)
    return error.value === null ? <Loading what="the service" /> : <ErrorMessage what={error.value} onAgain={again} />;

  return (
    <>
      {error.value && <ErrorMessage what={error.value} onAgain={again} />}
      <div class="job-head">
        <div>
          <p class="job-title">{name}</p>
          <p class="mono muted call">{service.command.map(quoted).join(" ")}</p>
          <ProjectLine of={service} />
        </div>
        <p class="job-state" id="service-state" data-state={service.status}>
          <Status of={service} />
        </p>
        <div class="buttons">
          <Actions of={service} onChange={again} />
        </div>
      </div>
      <div class="columns">
        <Panel title="Instances" id="instances">
          <Instances all={service.instances} />
        </Panel>
        <Panel title="Deploys" id="deploys">
          <Deploys of={service} onChange={again} />
        </Panel>
      </div>
      <Output of={service} />
    </>
  );
}

function Instances({ all }: { all: Instance[] }) {
  if (all.length === 0) return <Empty title="No running instances" />;
  return (
    <DataTable label="Service instances">
      <table>
        <thead>
          <tr>
            <th scope="col">Instance</th>
            <th scope="col">State</th>
            <th scope="col">Node</th>
            <th scope="col">Started</th>
          </tr>
        </thead>
        <tbody>
          {all.map((one) => (
            <tr key={one.job}>
              <th scope="row">
                <a href={hrefOfJob(one.job)} aria-label={`Job for instance ${one.number}`}>
                  {one.number}
                </a>
              </th>
              <td>
                <Badge word={one.state} tone={TONES[one.state]} />
                {one.reason !== null && (
                  <small>
                    <Prose text={one.reason} />
                  </small>
                )}
                {one.outdated_secrets.length > 0 && (
                  <small>Uses an old value of {one.outdated_secrets.join(", ")} until it restarts.</small>
                )}
                {one.error !== null && (
                  <small>
                    Last failure: <Prose text={one.error} />
                  </small>
                )}
              </td>
              <td>
                {one.node === null ? "–" : <a href={hrefOfNode(one.node)}>{one.node}</a>}
                <small>{one.address}</small>
              </td>
              <td class="when">
                <Ago at={one.started_at} />
              </td>
            </tr>
          ))}
        </tbody>
      </table>
    </DataTable>
  );
}

/** An instance that keeps failing waits in a new job without output. The cause is in the job before it. */
function Output({ of }: { of: Service }) {
  const chosen = useSignal<string | null>(null);
  const path = `v1/jobs?${new URLSearchParams({ name_is: of.name, queue: of.queue ?? "default", state: "failed", limit: "1" })}`;
  const failed = useResource<JobPage>(path, ["service.", "reset"], 5 * POLL_MS, {
    read: readFullPage,
  }).value.value?.jobs.find((job) => job.service === of.name);

  const started = of.instances
    .filter((one) => one.started_at !== null)
    .map((one) => ({ label: `instance ${one.number}`, job: one.job }));
  const sources = [...started, ...(failed ? [{ label: "the last failure", job: failed.id }] : [])];
  const shown =
    sources.find(({ label }) => label === chosen.value) ?? (of.status === "failing" ? sources.at(-1) : sources[0]);
  if (shown === undefined) return null;

  const choice = (
    <label class="inline">
      {" "}
      Source{" "}
      <select value={shown.label} onChange={(event) => (chosen.value = event.currentTarget.value)}>
        {[...new Set(sources.map(({ label }) => label))].map((label) => (
          <option key={label} value={label}>
            {label}
          </option>
        ))}
      </select>
    </label>
  );
  return (
    <Panel title="Output" id="output" side={choice}>
      <JobOutput key={shown.job} id={shown.job} />
    </Panel>
  );
}
