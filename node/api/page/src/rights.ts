// What the user may do, so that the page offers nothing else. The node checks each request itself.

import { signal } from "@preact/signals";
import { followOtherTabs, requestJson, token } from "./api/client";
import type { Approval, GrantSpec, Me } from "./api/types";

/** Each role includes those before it. `work` allows nothing that the page does. */
const ROLES = ["work", "read", "run", "operate", "submit", "admin"] as const;
type Role = (typeof ROLES)[number];
const LIMIT_MS = 4_000;

/** `null` without a token, and as long as the node has not said. The page then hides nothing. */
export const me = signal<Me | null>(null);

export async function readMe(): Promise<void> {
  const asked = token.peek();
  // Other requests report a node that does not answer.
  const found = asked === null ? null : await requestJson<Me>("v1/me", { limit: LIMIT_MS }).catch(() => me.peek());
  const hasChanged = JSON.stringify(found) !== JSON.stringify(me.peek());
  if (token.peek() === asked && hasChanged) me.value = found;
}

export function startRights(): void {
  token.subscribe(() => (me.value = null));
  followOtherTabs();
}

function grantsWith(role: Role): GrantSpec[] {
  const all: GrantSpec[] = me.value?.grants ?? [{ role: "admin" }];
  return all.filter((grant) => ROLES.indexOf(grant.role) >= ROLES.indexOf(role));
}

export function matchesQueue(pattern: string, queue: string): boolean {
  return pattern.endsWith("*") ? queue.startsWith(pattern.slice(0, -1)) : pattern === queue;
}

function hasQueue(grant: GrantSpec, queue: string): boolean {
  return grant.queues?.some((pattern) => matchesQueue(pattern, queue)) ?? true;
}

/** Whether the user has a role in each of these queues. Without queues: in any queue. */
export function may(role: Role, ...queues: string[]): boolean {
  const grants = grantsWith(role);
  return grants.length > 0 && queues.every((queue) => grants.some((grant) => hasQueue(grant, queue)));
}

/** Whether the user may change a secret, a connection or a channel with these queues. Without queues, it is everybody's. */
export function mayManage(queues: string[]): boolean {
  return queues.length === 0 ? mayEverywhere("admin") : may("admin", ...queues);
}

export function mayEverywhere(role: Role): boolean {
  return grantsWith(role).some((grant) => !grant.queues);
}

/** Whether the user may write the spec of such a job. */
export function mayDescribe({ kind, queue }: { kind: string; queue: string }): boolean {
  return grantsWith("submit").some((grant) => hasQueue(grant, queue) && (grant.kinds?.includes(kind) ?? true));
}

/** A workflow's files can contain secrets, so only those who can run programs may read them. */
export function mayReadFiles(): boolean {
  return grantsWith("submit").some((grant) => grant.kinds?.includes("exec") ?? true);
}

/** The queues and kinds that the user may submit, in words; `null` if there is no limit. */
export function submitLimits(): string | null {
  const grants = grantsWith("submit");
  return grants.some((grant) => !grant.queues && !grant.kinds) ? null : describeGrants(grants);
}

export function mayAnswer({ by, groups = [], not_by = [] }: Approval): boolean {
  const user = me.value;
  if (!user?.name) return true;

  const names = user.is_person ? by.map((name) => name.toLowerCase()) : by;
  const isNamed = by.length === 0 || names.includes(user.name) || groups.some((group) => user.groups.includes(group));
  return isNamed && !not_by.includes(user.name);
}

export function mayOpen(view: string): boolean {
  if (view === "audit") return may("admin");
  if (view === "settings") return may("read");
  return view !== "submit" || may("submit");
}

export function describeGrants(grants: GrantSpec[]): string {
  const inWords = ({ role, queues, kinds }: GrantSpec) =>
    `${role}${kinds ? ` (only ${kinds.join(", ")})` : ""} in ${queues?.join(", ") ?? "all queues"}`;
  return grants.map(inWords).join("; ");
}
