// The dialog that approves or rejects a step.

import { requestJson } from "../../api/client";
import type { WorkflowRun } from "../../api/types";
import { confirmed } from "../../parts/dialogs";

export function answer(run: WorkflowRun, name: string, verb: "Approve" | "Reject", onChange: () => void): void {
  let comment = "";
  confirmed({
    title: `${verb} step “${name}” of ${run.workflow}?`,
    body: (
      <>
        <p>{run.steps[name]?.approval?.text}</p>
        <label>
          Comment (optional)
          <input maxLength={500} onInput={(event) => (comment = event.currentTarget.value)} />
        </label>
      </>
    ),
    verb,
    danger: verb === "Reject",
    act: async () => {
      const body = { step: name, job: run.steps[name]?.job, comment };
      await requestJson(`v1/runs/${run.id}:${verb.toLowerCase()}`, { method: "POST", body });
      onChange();
      return `${verb === "Approve" ? "Approved" : "Rejected"} ${name}.`;
    },
  });
}
