// The cursor of an incremental copy, the range that the copy read, and what its verification found.

import { hrefOf } from "../../router";
import { plural } from "../../format";

interface CopyResult {
  cursor?: string | null;
  verification?: Record<string, unknown> | null;
  range?: { from: string | null; to: string | null };
}

export function CopiedRange({ result }: { result: unknown }) {
  const { cursor, range, verification } = (result ?? {}) as CopyResult;
  if (!range) return null;
  const read = range.to === null ? "nothing new" : `from ${range.from ?? "the start"} up to ${range.to}`;
  return (
    <>
      <p class="job-progress">
        <b>Read: </b>
        <span>{read}</span>
        {cursor && <a href={hrefOf("cursors", { search: cursor })}>Cursor {cursor}</a>}
      </p>
      {verification && (
        <p class="job-progress" id="verification">
          <b>Verified: </b>
          <span>{findings(verification) || "the destination matches the source"}</span>
        </p>
      )}
    </>
  );
}

const FINDINGS = {
  repaired: "repaired",
  deleted: "deleted in the source",
  pruned: "pruned from the destination",
  newer: "newer than the source",
  set_aside: "set aside",
};

function findings(verification: Record<string, unknown>): string {
  const found = Object.entries(FINDINGS).filter(([field]) => Number(verification[field]) > 0);
  return found.map(([field, words]) => `${plural(Number(verification[field]), "row")} ${words}`).join(", ");
}
