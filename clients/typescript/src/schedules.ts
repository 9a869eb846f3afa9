// Stores the schedules that an application's tasks declare.

import { hash } from "node:crypto";
import type * as api from "./api.ts";
import type { Application } from "./application.ts";
import { DEFAULT_NAMESPACE } from "./connection.ts";
import { apiDuration } from "./duration.ts";
import { RelaisError, RequestError } from "./errors.ts";
import { parts, type Schedule } from "./options.ts";

const NAME_CHARS_MAX = 64;

type Document = { schedule: string } & Record<string, unknown>;

function toName(text: string): string {
  const name = text
    .toLowerCase()
    .replaceAll(/[^a-z0-9._-]/g, "-")
    .replace(/^[._-]+/, "");
  if (name.length <= NAME_CHARS_MAX) return name;

  const digest = hash("sha256", name).slice(0, 8);
  return `${name.slice(0, NAME_CHARS_MAX - digest.length - 1)}-${digest}`;
}

/** Staging and production run the same code, so their schedules and projects need different names. */
function qualified(app: Application, name: string): string {
  const { namespace } = app.connections[0];
  return namespace === DEFAULT_NAMESPACE ? name : toName(`${name}-${namespace}`);
}

async function documentsOf(app: Application): Promise<Document[]> {
  const documents: Document[] = [];
  for (const task of app.tasks.values()) {
    for (const [index, declared] of [task.schedule ?? []].flat().entries()) {
      try {
        const schedule: Schedule = typeof declared === "string" ? { cron: declared } : declared;
        parts("schedule", schedule, ["cron", "every", "timeZone", "name", "input", "fields"]);
        documents.push({
          schedule: qualified(app, schedule.name ?? toName(index === 0 ? task.name : `${task.name}-${index + 1}`)),
          cron: schedule.cron,
          every: apiDuration(schedule.every, "every"),
          time_zone: schedule.timeZone ?? "UTC",
          job: await task.toJob(schedule.input),
          ...schedule.fields,
        });
      } catch (cause) {
        throw new RelaisError(`the schedule for ${task.name} is invalid: ${(cause as Error).message}`, { cause });
      }
    }
  }
  return documents;
}

/** Returns the names of the declared schedules that the cluster doesn't have. */
export async function missingSchedules(app: Application): Promise<string[]> {
  const missing: string[] = [];
  for (const { schedule } of await documentsOf(app)) {
    await app.connections[0].transport.send("GET", `schedules/${encodeURIComponent(schedule)}`).catch((error) => {
      // A worker's token may not be allowed to read schedules, so other errors say nothing.
      if (error instanceof RequestError && error.status === 404) missing.push(schedule);
    });
  }
  return missing;
}

/** Stores the declared schedules and deletes the project's others. Returns a line for each change. */
export async function applySchedules(app: Application, name: string, isDryRun: boolean): Promise<string[]> {
  // The prefix keeps this project apart from a YAML or Python project with the same name.
  const project = `typescript-${qualified(app, name)}`;
  const documents = await documentsOf(app);
  if (documents.length === 0) return await deleteAll(app, project, isDryRun);

  const withNames = (text: string): string =>
    text.replaceAll(/\/documents\/(\d+)\/?/g, (_, index) => `${documents[index]?.schedule}: `);
  try {
    const body = JSON.stringify({ project, documents, prune: true });
    const applied = await app.connections[0].transport.send<api.Applied>("POST", `apply?dry_run=${isDryRun}`, { body });
    const warnings = applied.warnings.map(({ pointer, detail }) => withNames(`warning: ${pointer} ${detail}`));
    return [...applied.objects.map((object) => `${object.action} ${object.name}`), ...warnings];
  } catch (error) {
    if (!(error instanceof RequestError)) throw error;
    throw new RelaisError(`no schedules were changed: ${withNames(error.message)}`);
  }
}

/** The cluster rejects an `apply` request without documents, so the last schedules are deleted one by one. */
async function deleteAll(app: Application, project: string, isDryRun: boolean): Promise<string[]> {
  const { transport } = app.connections[0];
  const { documents } = await transport.send<api.Export>("GET", `export?project=${encodeURIComponent(project)}`);
  const names = (documents as Partial<Document>[]).flatMap((document) => document.schedule ?? []);

  for (const name of isDryRun ? [] : names) await transport.send("DELETE", `schedules/${encodeURIComponent(name)}`);
  return names.map((name) => `delete ${name}`);
}
