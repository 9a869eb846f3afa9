// The workflows that one follows, calls or waits for, and those that follow or call it.

import type { Workflow } from "../../api/types";
import { hrefOfWorkflow } from "../../router";

const RELATIONS = [
  ["follows", "Upstream"],
  ["waits_for", "Waits for"],
  ["callers", "Called by"],
  ["calls", "Calls"],
  ["followers", "Downstream"],
] as const;

export function Links({ of }: { of: Workflow }) {
  return (
    <>
      {RELATIONS.map(
        ([field, label]) =>
          of[field] && (
            <small key={field} class="workflow-links">
              {label}{" "}
              {of[field].map((name, at) => (
                <span key={name}>
                  {at > 0 && ", "}
                  <a href={hrefOfWorkflow(name)}>{name}</a>
                </span>
              ))}
            </small>
          ),
      )}
    </>
  );
}
