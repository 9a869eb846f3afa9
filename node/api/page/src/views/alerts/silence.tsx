// Shows whether something is silenced, with the button that changes that.

import type { SilencePage } from "../../api/types";
import { moment } from "../../format";
import { useResource } from "../../live/resource";
import { endSilence, silence } from "./actions";

const POLL_MS = 10_000;

export function Silence({ target, mayChange }: { target: string; mayChange: boolean }) {
  const { value, again } = useResource<SilencePage>("v1/silences?consistency=local", ["reset"], POLL_MS);
  const current = value.value?.silences.find((one) => one.target === target);

  return (
    <>
      {current && <span class="muted">Silenced until {moment(current.until)}</span>}
      {mayChange && (
        <button type="button" onClick={() => (current ? endSilence : silence)(target, again)}>
          {current ? "End silence" : "Silence…"}
        </button>
      )}
    </>
  );
}
