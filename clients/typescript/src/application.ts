// Imports an application's module, and collects the tasks that it defines.

import { hash } from "node:crypto";
import { existsSync, readFileSync } from "node:fs";
import { registerHooks } from "node:module";
import { fileURLToPath, pathToFileURL } from "node:url";
import { isDeepStrictEqual } from "node:util";
import type { Connection } from "./connection.ts";
import { RelaisError } from "./errors.ts";
import { definitions, type Definition } from "./task.ts";

export interface Application {
  tasks: Map<string, Definition>;
  /** All of these have the same cluster and namespace. */
  connections: [Connection, ...Connection[]];
  /** A hash of the application's own source files. Workers with the same version accept the same calls. */
  version: string;
}

export async function loadApplication(file: string): Promise<Application> {
  const defined: Definition[] = [];
  const collect = (definition: unknown): void => void defined.push(definition as Definition);
  const urls = new Set<string>();
  const hooks = registerHooks({
    resolve(specifier, context, next) {
      const resolved = next(specifier, context);
      urls.add(resolved.url);
      return resolved;
    },
  });

  definitions.subscribe(collect);
  try {
    await import(pathToFileURL(file).href);
  } finally {
    definitions.unsubscribe(collect);
    hooks.deregister();
  }
  return { tasks: byName(defined), connections: connectionsOf(defined, file), version: versionOf(urls) };
}

function byName(defined: Definition[]): Map<string, Definition> {
  const tasks = new Map<string, Definition>();
  for (const task of defined) {
    if (tasks.has(task.name)) throw new RelaisError(`two tasks are named ${task.name}; rename one of them`);
    tasks.set(task.name, task);
  }
  return tasks;
}

function connectionsOf(defined: Definition[], file: string): Application["connections"] {
  const [first, ...others] = new Set(defined.map((task) => task.connection));
  if (!first) throw new RelaisError(`${file} defines no tasks; import the modules that call relais.task in it`);

  const target = ({ namespace, transport }: Connection): unknown => [namespace, transport.settings];
  if (!others.every((other) => isDeepStrictEqual(target(other), target(first)))) {
    throw new RelaisError(
      `the tasks in ${file} use different clusters, tokens or namespaces; give each its own module`,
    );
  }
  return [first, ...others];
}

function versionOf(urls: Set<string>): string {
  const ownUrls = [...urls].filter((url) => url.startsWith("file:") && !url.includes("/node_modules/"));
  const files = ownUrls.map((url) => fileURLToPath(url)).filter((file) => existsSync(file));
  const digests = files.map((file) => hash("sha256", readFileSync(file)));
  return hash("sha256", digests.sort().join()).slice(0, 12);
}
