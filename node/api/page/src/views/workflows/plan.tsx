// The graph of a workflow's latest version, next to the definition of the selected step.

import { useSignal } from "@preact/signals";
import type { Workflow } from "../../api/types";
import { members } from "../../json";
import { Code } from "../../parts/code";
import { ErrorMessage, Panel } from "../../parts/widgets";
import { Graph } from "./graph";
import { pathOfSource, useSource } from "./source";
import { plannedSteps } from "./steps";
import { yamlOfStep } from "./yaml";

export function Plan({ workflow }: { workflow: Workflow }) {
  const steps = plannedSteps(workflow);
  const selected = useSignal("");
  const name = (steps.find(([one]) => one === selected.value) ?? steps[0])?.[0] ?? "";

  return (
    <div class="plan-panes">
      <div class="panel plan">
        <Graph steps={steps} version={workflow.version} chosen={name} onChoose={(one) => (selected.value = one)} />
      </div>
      <Panel title={`Step ${name}`} id="planned-step">
        <Definition key={workflow.version} workflow={workflow} step={name} />
      </Panel>
    </div>
  );
}

function Definition({ workflow, step }: { workflow: Workflow; step: string }) {
  const { value, error, again } = useSource(pathOfSource(workflow.name, workflow.version));
  if (error.value !== null) return <ErrorMessage what={error.value} onAgain={again} />;

  const definition = members(members(value.value ?? "{}").get("steps") ?? "{}").get(step);
  if (definition === undefined) return null;
  return <Code text={yamlOfStep(definition)} language="yaml" label={`Definition of ${step}`} />;
}
