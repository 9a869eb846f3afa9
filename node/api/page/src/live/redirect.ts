// Redirects the browser to the same view on another node when the node that serves the page is down.
// The page sends no request to another origin, so it can't test whether another node is reachable. It redirects by itself
// only if there is clearly no proxy: the page was loaded from the address that its node advertises, and both addresses or
// neither are on loopback. Otherwise the user chooses a link. An encrypted page redirects only to
// encrypted ones.

import { computed, signal } from "@preact/signals";
import { carryToken, ROOT, servedBy } from "../api/client";
import type { NodeRow } from "../api/types";
import { lastReports, nodes } from "./data";
import { link, silentSince } from "./connection";

/** The time without a response after which the page redirects. */
export const REDIRECT_AFTER_MS = 2_500;

const HOPS_KEY = "relais.hops";
/** Limits the redirects between nodes that are all down. */
const HOPS_MAX = 3;
const HOPS_WITHIN_MS = 30_000;

export interface Place {
  name: string;
  href: string;
  /** Whether the page may redirect there by itself. */
  direct: boolean;
}

/** Set while the page is leaving. */
export const redirectingTo = signal<string | null>(null);

function isLoopback(host: string): boolean {
  return host === "localhost" || host === "[::1]" || host.startsWith("127.");
}

/** The addresses of the other nodes that were last known to serve, the best first. */
export function otherNodeAddresses(rows: NodeRow[], own: string | null, at: Location | URL, root: URL): Place[] {
  const addressOf = (row: NodeRow) => (at.protocol === "https:" ? (row.https ?? "") : row.http);
  const ownRow = rows.find((row) => row.name === own);
  const isDirect = ownRow !== undefined && origin(addressOf(ownRow)) === at.origin && root.pathname === "/";
  const path = at.pathname.slice(root.pathname.length);
  const serving = rows.filter(
    (row) => row.name !== own && addressOf(row) !== "" && row.status !== "offline" && row.status !== "left",
  );
  const order = (row: NodeRow) => (row.status === "online" ? 0 : 1) * 2 + (row.voter ? 0 : 1);
  return serving
    .filter((row) => origin(addressOf(row)) !== null)
    .sort((a, b) => order(a) - order(b) || (a.last_heard_ms ?? 0) - (b.last_heard_ms ?? 0))
    .map((row) => {
      const there = new URL(path + at.search + at.hash, `${addressOf(row).replace(/\/$/, "")}/`);
      return {
        name: row.name,
        href: there.href,
        direct: isDirect && isLoopback(there.hostname) === isLoopback(at.hostname),
      };
    });
}

function origin(text: string): string | null {
  try {
    const url = new URL(text);
    return url.protocol === "http:" || url.protocol === "https:" ? url.origin : null;
  } catch {
    return null;
  }
}

export const places = computed<Place[]>(() => otherNodeAddresses(nodes.value ?? [], servedBy.value, location, ROOT));

/** Counts this redirect. Returns whether there were too many recent ones. */
function isRedirectedTooOften(now: number): boolean {
  const hops = (sessionStorage.getItem(HOPS_KEY) ?? "").split(",").map(Number);
  const late = hops.filter((at) => now - at < HOPS_WITHIN_MS);
  if (late.length >= HOPS_MAX) return true;
  sessionStorage.setItem(HOPS_KEY, [...late, now].join(","));
  return false;
}

/** Checks four times a second whether to redirect. */
export function startRedirects(): void {
  // Leaving would discard what the user has typed, so an edited form stays until it is closed.
  let editedForm: Element | null = null;
  document.addEventListener("input", ({ target }) => {
    editedForm = (target as Element).closest("dialog, form.submit") ?? editedForm;
  });

  setInterval(() => {
    if (editedForm?.isConnected) return;
    const since = silentSince.peek();
    if (since === null || link.peek() !== "lost" || redirectingTo.peek() !== null || document.hidden) return;
    if (Date.now() - since < REDIRECT_AFTER_MS || lastReports.peek().size === 0) return;
    const place = places.peek().find((one) => one.direct);
    if (place === undefined || isRedirectedTooOften(Date.now())) return;
    redirectingTo.value = place.name;
    carryToken(place.href);
    location.replace(place.href);
  }, 250);
}
