// The definition of a version as YAML, and the files that belong to it.

import { useSignal } from "@preact/signals";
import { useMemo } from "preact/hooks";
import { requestText } from "../../api/client";
import type { Workflow } from "../../api/types";
import { bytes } from "../../format";
import { members } from "../../json";
import { type Resource, useResource } from "../../live/resource";
import { Code } from "../../parts/code";
import { ErrorMessage, Loading, Panel } from "../../parts/widgets";
import { mayReadFiles } from "../../rights";
import { setInQuery, where } from "../../router";
import { useHistory } from "./history";
import { filesOf, readFile, type StoredFile } from "./source_files";
import { yamlOfWorkflow } from "./yaml";

/** A version never changes. */
const POLL_MS = 3_600_000;
/** The choice has the versions of so many runs. */
const RUNS_READ = 1_000;
const SHOWN_BYTES_MAX = 1 << 20;

async function read(path: string, signal: AbortSignal): Promise<string> {
  return members(await requestText(path, { signal })).get("definition") ?? "{}";
}

export function pathOfSource(workflow: string, version: string): string {
  return `v1/workflows/${encodeURIComponent(workflow)}/source?version=${encodeURIComponent(version)}`;
}

/** Reads the definition, as JSON text. */
export function useSource(path: string): Resource<string> {
  return useResource(path, [], POLL_MS, { read });
}

export function Source({ path }: { path: string }) {
  const { value, error, again } = useSource(path);
  if (error.value !== null) return <ErrorMessage what={error.value} onAgain={again} />;
  return value.value === null ? <Loading what="the source" /> : <Files path={path} definition={value.value} />;
}

function Files({ path, definition }: { path: string; definition: string }) {
  const yaml = useMemo(() => yamlOfWorkflow(definition), [definition]);
  const list = (_: string, signal: AbortSignal) => (mayReadFiles() ? filesOf(definition, signal) : Promise.resolve([]));
  const { value, error, again } = useResource(path, [], POLL_MS, { read: list });
  const files = value.value ?? [];
  const selected = useSignal(-1);
  const file = files[selected.value];

  return (
    <>
      {error.value !== null && <ErrorMessage what={error.value} onAgain={again} />}
      {files.length > 0 && (
        <label class="inline source-file">
          File
          <select value={selected.value} onChange={(event) => (selected.value = Number(event.currentTarget.value))}>
            <option value={-1}>Workflow definition</option>
            {files.map((one, at) => (
              <option key={at} value={at}>
                {one.path}
              </option>
            ))}
          </select>
        </label>
      )}
      {file ? <File key={selected.value} file={file} /> : <Code text={yaml} language="yaml" label="Workflow YAML" />}
    </>
  );
}

async function textOf({ path, size, sha256 }: StoredFile, signal: AbortSignal): Promise<string> {
  if (size > SHOWN_BYTES_MAX) throw new Error(`${path} is too large to show (${bytes(size)}).`);
  const content = size === 0 ? new Uint8Array() : await readFile(sha256, signal);
  if (content.includes(0)) throw new Error(`${path} is a binary file (${bytes(size)}).`);
  return new TextDecoder().decode(content);
}

function File({ file }: { file: StoredFile }) {
  const { value, error } = useResource(file.sha256, [], POLL_MS, { read: (_, signal) => textOf(file, signal) });
  if (error.value !== null) return <ErrorMessage what={error.value} />;
  if (value.value === null) return <Loading what={file.path} />;
  return <Code text={value.value} language={file.path.split(".").at(-1) ?? ""} label={file.path} />;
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
    if (run.stored && !versions.has(run.version)) versions.set(run.version, `until ${run.local_time.slice(0, 10)}`);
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
  const path = pathOfSource(workflow.name, chosen);
  return (
    <Panel title="Source" id="source" side={choice}>
      <Source key={path} path={path} />
    </Panel>
  );
}
