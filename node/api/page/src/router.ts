// The view that the address names. All addresses are relative to the page's base URL, so that it works under a
// path prefix.

import { computed, signal } from "@preact/signals";
import { ROOT } from "./api/client";

const VIEWS = [
  "home",
  "workflows",
  "runs",
  "jobs",
  "schedules",
  "services",
  "alerts",
  "cluster",
  "nodes",
  "queues",
  "failovers",
  "audit",
  "settings",
  "submit",
  "cursors",
  "failures",
  "output",
] as const;
export type View = (typeof VIEWS)[number];

/** The views of one object, by the list under whose address they lie. */
const OBJECT_VIEWS = { jobs: "job", nodes: "node", workflows: "workflow", runs: "run", services: "service" } as const;
export type ObjectView = (typeof OBJECT_VIEWS)[keyof typeof OBJECT_VIEWS];

export interface Where {
  view: View | ObjectView | "unknown";
  /** The id or the name of the object, where one is shown. */
  id: string;
  query: URLSearchParams;
}

const address = signal(location.href);

function read(href: string): Where {
  const url = new URL(href);
  const path = url.pathname.startsWith(ROOT.pathname) ? url.pathname.slice(ROOT.pathname.length) : url.pathname;
  const [first = "", second = ""] = path.split("/").map(decodeURIComponent);
  const query = url.searchParams;
  if (first === "") return { view: "home", id: "", query };

  const ofObject = Object.entries(OBJECT_VIEWS).find(([list]) => list === first);
  if (ofObject !== undefined && second !== "") return { view: ofObject[1], id: second, query };

  const known = VIEWS.find((view) => view === first && view !== "home");
  return { view: known ?? "unknown", id: "", query };
}

export const where = computed<Where>(() => read(address.value));

export function hrefOf(view: View, query?: Record<string, string>): string {
  const url = new URL(view === "home" ? "" : view, ROOT);
  for (const [name, value] of Object.entries(query ?? {})) if (value !== "") url.searchParams.append(name, value);
  return url.pathname + url.search;
}

export function hrefOfJob(id: string): string {
  return new URL(`jobs/${encodeURIComponent(id)}`, ROOT).pathname;
}

export function hrefOfNode(name: string): string {
  return new URL(`nodes/${encodeURIComponent(name)}`, ROOT).pathname;
}

export function hrefOfWorkflow(name: string): string {
  return new URL(`workflows/${encodeURIComponent(name)}`, ROOT).pathname;
}

export function hrefOfService(name: string): string {
  return new URL(`services/${encodeURIComponent(name)}`, ROOT).pathname;
}

export function hrefOfWorkflowRun(id: string): string {
  return new URL(`runs/${encodeURIComponent(id)}`, ROOT).pathname;
}

export function go(href: string): void {
  history.pushState(null, "", href);
  address.value = location.href;
  scrollTo(0, 0);
}

/** Changes the address without a new entry in the browser's history. */
export function swap(query: URLSearchParams): void {
  const url = new URL(location.href);
  url.search = query.toString();
  replaceAddress(url.href);
}

export function replaceAddress(href: string): void {
  history.replaceState(null, "", href);
  address.value = location.href;
}

/** Sets one parameter of the address. An empty value removes it. */
export function setInQuery(name: string, value: string): void {
  const next = new URLSearchParams(where.peek().query);
  if (value === "") next.delete(name);
  else next.set(name, value);
  swap(next);
}

/** Follows links within the page without loading it again. */
export function startRouter(): void {
  addEventListener("popstate", () => (address.value = location.href));
  document.addEventListener("click", (event) => {
    if (
      event.defaultPrevented ||
      event.button !== 0 ||
      event.metaKey ||
      event.ctrlKey ||
      event.shiftKey ||
      event.altKey
    )
      return;
    const link = event.target instanceof Element ? event.target.closest("a") : null;
    if (link === null || link.target !== "" || link.hasAttribute("download") || link.origin !== location.origin) return;
    const url = new URL(link.href);
    if (url.hash !== "" && url.pathname === location.pathname) return;
    const path = url.pathname.slice(ROOT.pathname.length);
    const isPage = url.pathname.startsWith(ROOT.pathname) && !/^(v1|metrics|livez|readyz|assets)(\/|$)/.test(path);
    if (!isPage) return;
    event.preventDefault();
    go(url.pathname + url.search);
  });
}
