// The warnings of a run, or of a dialog that asks for confirmation.

import { Prose } from "./widgets";

export function Warnings({ texts }: { texts: readonly string[] }) {
  return (
    <>
      {texts.map((text) => (
        <p key={text}>
          <strong>Warning:</strong> <Prose text={text} />
        </p>
      ))}
    </>
  );
}

/** Returns the texts of a response's `warnings`, which is missing if there are none. */
export function textsOf(warnings: readonly { detail: string }[] | undefined): string[] {
  return (warnings ?? []).map((warning) => warning.detail);
}
