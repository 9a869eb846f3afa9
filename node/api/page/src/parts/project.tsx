// The project that defines a workflow or a service, and its last deploy.

import type { Workflow } from "../api/types";
import { moment } from "../format";

export function ProjectLine({ of }: { of: Pick<Workflow, "project" | "project_deploy"> }) {
  const { project, project_deploy: deploy } = of;
  if (!project) return null;
  return (
    <p class="muted" id="project">
      Project {project}
      {deploy && `, deployed ${moment(deploy.at)}`}
      {deploy?.by && ` by ${deploy.by}`}
      {deploy?.commit && ` from commit ${deploy.commit}`}
    </p>
  );
}
