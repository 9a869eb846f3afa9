// The deploys of a service, with a way back to each that has succeeded.

import { requestJson } from "../../api/client";
import type { Deploy, DeployPage, Service } from "../../api/types";
import { useResource } from "../../live/resource";
import { confirmed } from "../../parts/dialogs";
import { Ago, Badge, ErrorMessage, Loading, Prose, type Tone } from "../../parts/widgets";
import { may } from "../../rights";
import { hrefOfJob } from "../../router";

const POLL_MS = 5_000;
const TONES: Record<Deploy["state"], Tone> = { running: "busy", succeeded: "ok", failed: "bad", superseded: "calm" };

export function Deploys({ of, onChange }: { of: Service; onChange: () => void }) {
  const { value, error, again } = useResource<DeployPage>(
    `v1/services/${of.name}/deploys?consistency=local`,
    ["service.", "reset"],
    POLL_MS,
  );
  if (value.value === null)
    return error.value === null ? <Loading what="deploys" /> : <ErrorMessage what={error.value} onAgain={again} />;

  const rollBack = ({ number: to, definition }: Deploy) => {
    const count = (definition as { count?: unknown } | null)?.count ?? 1;
    confirmed({
      title: `Roll ${of.name} back to deploy ${to}?`,
      body: (
        <p>
          This restores the earlier definition and replaces the instances one at a time.
          {count !== of.count && ` It also changes their number from ${of.count} to ${count}.`}
        </p>
      ),
      verb: "Roll back",
      act: async () => {
        const current = await requestJson<Service>(`v1/services/${of.name}`);
        if (current.deploy?.number !== of.deploy?.number || current.count !== of.count)
          throw new Error(`Someone changed ${of.name} in the meantime. Close this dialog, and check the service.`);

        await requestJson(`v1/services/${of.name}:rollback`, { method: "POST", body: { to } });
        again();
        onChange();
        return `${of.name} is rolling back.`;
      },
    });
  };
  const isCurrent = (deploy: Deploy) => deploy.number === of.deploy?.number || deploy.number === of.deploy?.restores;
  const mayRollBack = may("submit", of.queue ?? "default");

  return (
    <ul class="attention">
      {value.value.deploys.map((deploy) => (
        <li key={deploy.number}>
          <b>{deploy.number}</b>
          <Badge word={deploy.state} tone={TONES[deploy.state]} />
          <span>
            {deploy.cause.replace("_", " ")}
            {deploy.restores !== null && ` to ${deploy.restores}`}
          </span>
          <span class="muted grow">
            <Ago at={deploy.started_at} />
          </span>
          {deploy.state === "succeeded" && !isCurrent(deploy) && mayRollBack && (
            <button type="button" onClick={() => rollBack(deploy)}>
              Roll back to {deploy.number}
            </button>
          )}
          {deploy.error !== null && (
            <small>
              <Prose text={deploy.error} /> {deploy.job !== null && <a href={hrefOfJob(deploy.job)}>View output</a>}
            </small>
          )}
        </li>
      ))}
    </ul>
  );
}
