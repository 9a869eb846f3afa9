// The definition of a version, as YAML.

import { requestText } from "../../api/client";
import type { Workflow } from "../../api/types";
import { members } from "../../json";
import { useResource } from "../../live/resource";
import { ErrorMessage, Loading, Panel } from "../../parts/widgets";
import { setInQuery, where } from "../../router";
import { timeOf, useHistory } from "./history";
import { yamlOf } from "./yaml";

/** A version never changes. */
const POLL_MS = 3_600_000;
/** The choice has the versions of so many runs. */
const RUNS_READ = 1_000;

async function read(path: string, signal: AbortSignal): Promise<string> {
  return yamlOf(members(await requestText(path, { signal })).get("definition") ?? "{}");
}

export function Source({ path }: { path: string }) {
  const { value, error, again } = useResource(path, [], POLL_MS, { read });
  if (error.value !== null) return <ErrorMessage what={error.value} onAgain={again} />;
  if (value.value === null) return <Loading what="the source" />;
  return (
    <>
      <pre class="source" tabIndex={0} aria-label="The definition">
        <code>{value.value}</code>
      </pre>
      <p class="note">This is the definition as it is stored: without comments, and with the hashes of its files.</p>
    </>
  );
}

export function Versions({ workflow }: { workflow: Workflow }) {
  const runs =
    useHistory(
      [
        ["workflow", workflow.name],
        ["without_steps", "true"],
      ],
      RUNS_READ,
      POLL_MS,
    ).value.value?.runs ?? [];
  const chosen = where.value.query.get("version") ?? workflow.version;
  const versions = new Map([[workflow.version, "newest"]]);
  for (const run of runs) {
    if (run.stored && !versions.has(run.version)) versions.set(run.version, `until ${timeOf(run).slice(0, 10)}`);
  }
  if (!versions.has(chosen)) versions.set(chosen, "older");

  const choice = (
    <label class="inline">
      Version
      <select value={chosen} onChange={(event) => setInQuery("version", event.currentTarget.value)}>
        {[...versions].map(([version, when]) => (
          <option key={version} value={version}>
            {version}, {when}
          </option>
        ))}
      </select>
    </label>
  );
  const path = `v1/workflows/${encodeURIComponent(workflow.name)}/source?version=${encodeURIComponent(chosen)}`;
  return (
    <Panel title="Source" id="source" side={choice}>
      <Source key={path} path={path} />
    </Panel>
  );
}
