// The deploys of a service: how the last one fares, and the history with a way back.

import { useSignal } from "@preact/signals";
import { requestJson } from "../api/client";
import type { Deploy, DeployPage, Service } from "../api/types";
import { useResource } from "../live/resource";
import { confirmed } from "../parts/dialogs";
import { Ago, Badge, ErrorMessage, Loading, Prose, type Tone } from "../parts/widgets";
import { may } from "../rights";
import { hrefOfJob } from "../router";

const POLL_MS = 5_000;
const TONES: Record<Deploy["state"], Tone> = { running: "busy", succeeded: "ok", failed: "bad", superseded: "calm" };

interface Props {
  of: Service;
  onChange: () => void;
}

export function LastDeploy({ of }: { of: Service }) {
  if (of.rolled_back !== null) return <small>Deploy {of.rolled_back.number} has failed and was rolled back.</small>;
  if (of.deploy?.state !== "running" || of.status === "stopped" || of.status === "unknown") return null;

  const done = of.instances.filter((one) => one.proven && !one.outdated).length;
  return (
    <small>
      Deploy {of.deploy.number}: {done} of {of.instances.length} have stayed healthy.
    </small>
  );
}

/** The history is fetched only while it is open. */
export function DeployHistory(props: Props) {
  const isOpen = useSignal(false);
  if (props.of.deploy === null) return null;

  return (
    <details
      onToggle={(event) => {
        isOpen.value = event.currentTarget.open;
      }}
    >
      <summary aria-label={`Deploys of ${props.of.name}`}>Deploys</summary>
      {isOpen.value && <DeployList {...props} />}
    </details>
  );
}

function DeployList({ of, onChange }: Props) {
  const { value, error, again } = useResource<DeployPage>(
    `v1/services/${of.name}/deploys?consistency=local`,
    ["service.", "reset"],
    POLL_MS,
  );
  if (value.value === null)
    return error.value === null ? <Loading what="deploys" /> : <ErrorMessage what={error.value} onAgain={again} />;

  const rollBack = (to: number) =>
    confirmed({
      title: `Roll ${of.name} back to deploy ${to}?`,
      body: <p>The service gets that definition again. Its instances are replaced, one after the other.</p>,
      verb: "Roll back",
      danger: false,
      act: async () => {
        await requestJson(`v1/services/${of.name}:rollback`, { method: "POST", body: { to } });
        again();
        onChange();
        return `${of.name} is rolling back.`;
      },
    });
  const isCurrent = (deploy: Deploy) => deploy.number === of.deploy?.number || deploy.number === of.deploy?.restores;

  return (
    <>
      {value.value.deploys.map((deploy) => (
        <p key={deploy.number}>
          {deploy.number} <Badge word={deploy.state} tone={TONES[deploy.state]} /> {deploy.cause.replace("_", " ")}
          {deploy.restores !== null && ` to ${deploy.restores}`}{" "}
          <span class="muted">
            <Ago at={deploy.started_at} />
          </span>{" "}
          {deploy.state === "succeeded" && !isCurrent(deploy) && may("submit", of.queue ?? "default") && (
            <button type="button" onClick={() => rollBack(deploy.number)}>
              Roll back to {deploy.number}
            </button>
          )}
          {deploy.error !== null && (
            <small>
              <Prose text={deploy.error} /> {deploy.job !== null && <a href={hrefOfJob(deploy.job)}>Its output</a>}
            </small>
          )}
        </p>
      ))}
    </>
  );
}
