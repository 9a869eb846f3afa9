// Says which secrets, connections and channels a schedule, a workflow or a service can't use.

import { Prose } from "./widgets";

export function Lacks({ of }: { of: { lacks?: string[] } }) {
  if (of.lacks === undefined) return null;
  return (
    <small class="schedule-warning">
      <Prose text={`missing ${of.lacks.join(", ")}`} />
    </small>
  );
}
