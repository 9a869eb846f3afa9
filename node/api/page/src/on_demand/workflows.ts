// The views of the script `workflows.js`.

export { RunView } from "../views/workflows/run";
export { RunsView } from "../views/workflows/runs";
export { WorkflowView } from "../views/workflows/workflow";
