// Locates the cluster as the CLI does: from options, environment variables or the context saved by `relais login`.

import { readFileSync } from "node:fs";
import { homedir, networkInterfaces } from "node:os";
import { isAbsolute, join } from "node:path";
import { RelaisError } from "../errors.ts";

const DEFAULT_PORT = 7700;
/** Set while a test node runs. It overrides all other addresses, also in child processes. */
export const TEST_ADDR = "RELAIS_TEST_ADDR";

export interface Settings {
  /** Base URLs without a trailing slash. */
  nodes: string[];
  token: string | undefined;
  ca: string | undefined;
}

interface Given {
  addr?: string | readonly string[];
  token?: string;
  ca?: string | Uint8Array;
}

interface Context {
  addr?: string[];
  token?: string;
  ca?: string;
}

function variable(name: string): string | undefined {
  return process.env[name]?.trim() || undefined;
}

export function findSettings(given: Given): Settings {
  const testNode = variable(TEST_ADDR);
  if (testNode) return { nodes: [toUrl(testNode)], token: given.token, ca: undefined };

  const addr = given.addr?.length ? given.addr : variable("RELAIS_ADDR");
  const contextName = given.addr?.length ? undefined : variable("RELAIS_CONTEXT");
  if (contextName && addr) throw new RelaisError("both RELAIS_CONTEXT and RELAIS_ADDR are set; unset one of them");

  // With an explicit address, the context is ignored, so that its token isn't sent to another server.
  const context = addr ? {} : savedContext(contextName);
  const token = (given.token || (contextName && context.token) || variable("RELAIS_TOKEN") || context.token)?.trim();
  if (token && !/^[ -~]+$/.test(token)) throw new RelaisError("the API token has invalid characters; copy it again");

  const ca = given.ca ? Buffer.from(given.ca).toString() : (context.ca ?? undefined);
  if (ca && !ca.includes("-----BEGIN")) throw new RelaisError("ca must be the contents of a PEM file, not its path");

  // `relais login` stores every HTTPS address with its scheme.
  const saved = context.addr?.map((text) => (text.includes("://") ? text : `http://${text}`));
  const texts = typeof addr === "string" ? addr.split(",") : (addr ?? saved ?? []);
  const nodes = texts.filter((text) => text.trim()).map(toUrl);
  return { nodes: nodes.length > 0 ? nodes : [toUrl("127.0.0.1")], token: token || undefined, ca };
}

/** Without a scheme, an address uses HTTPS unless its host is this machine. */
export function toUrl(address: string): string {
  const text = address.trim();
  const hasScheme = text.includes("://");
  // A scheme without a default port keeps an explicit :80 or :443.
  const bare = hasScheme ? null : URL.parse(`relais://${text}`);
  const scheme = bare && isThisMachine(bare.hostname) ? "http" : "https";
  const url = URL.parse(bare ? `${scheme}://${bare.hostname}:${bare.port || DEFAULT_PORT}${bare.pathname}` : text);

  if (!url || !["http:", "https:"].includes(url.protocol) || url.username) {
    throw new RelaisError(`"${text}" is not a valid address; use a format such as 10.0.0.5:7700 or https://host:7700`);
  }
  return url.origin + url.pathname.replace(/\/+$/, "");
}

export function isLoopback(host: string): boolean {
  return host === "localhost" || host === "[::1]" || /^127(\.\d+){3}$/.test(host);
}

function isThisMachine(host: string): boolean {
  if (isLoopback(host) || host === "0.0.0.0" || host === "[::]") return true;
  const interfaces = Object.values(networkInterfaces()).flat();
  return interfaces.some((own) => host === own?.address || host === `[${own?.address}]`);
}

function savedContext(name: string | undefined): Context {
  const configured = process.env.XDG_CONFIG_HOME ?? "";
  const file = join(isAbsolute(configured) ? configured : join(homedir(), ".config"), "relais/contexts.json");

  let context: Context | undefined;
  try {
    const saved = JSON.parse(readFileSync(file, "utf8")) as { in_use: string; contexts: Record<string, Context> };
    context = saved.contexts[name ?? saved.in_use];
  } catch (cause) {
    if ((cause as NodeJS.ErrnoException).code !== "ENOENT") {
      throw new RelaisError(`can't read ${file}; run \`relais login\` again, or set RELAIS_ADDR`, { cause });
    }
  }

  if (name && !context) {
    throw new RelaisError(`RELAIS_CONTEXT is "${name}", but there is no such context; see \`relais context list\``);
  }
  return context ?? {};
}
