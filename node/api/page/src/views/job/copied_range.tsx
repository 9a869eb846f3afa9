// The cursor of an incremental copy, and the range that the copy has read.

import { hrefOf } from "../../router";

interface CopyResult {
  cursor?: string | null;
  range?: { from: string | null; to: string | null };
}

export function CopiedRange({ result }: { result: unknown }) {
  const { cursor, range } = (result ?? {}) as CopyResult;
  if (!range) return null;
  const read = range.to === null ? "nothing new" : `from ${range.from ?? "the start"} up to ${range.to}`;
  return (
    <p class="job-progress">
      <b>Read: </b>
      <span>{read}</span>
      {cursor && <a href={hrefOf("cursors", { search: cursor })}>Cursor {cursor}</a>}
    </p>
  );
}
