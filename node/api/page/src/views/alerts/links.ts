// Where an alert leads.

import type { Alert } from "../../api/types";
import { hrefOf, hrefOfNode, hrefOfService, hrefOfWorkflow, hrefOfWorkflowRun } from "../../router";
import { hrefOfRun } from "../schedules/runs";

/** The address of the workflow, schedule, queue or other thing whose alerts form a group. */
export function hrefOfGroup({ group }: Alert): string {
  const [kind, name = ""] = group.split("/");
  switch (kind) {
    case "workflow":
      return hrefOfWorkflow(name);
    case "schedule":
      return hrefOf("schedules", { name });
    case "service":
      return hrefOfService(name);
    case "queue":
      return hrefOf("jobs", { queue: name });
    case "node":
      return hrefOfNode(name);
    default:
      return hrefOf("cluster");
  }
}

/** The address at which its cause can be seen and mended. */
export function hrefOfAlert(alert: Alert): string {
  const { subject, work, whole, job, step } = alert;
  if (subject === "workflow" && whole && work !== "scan") {
    return hrefOfWorkflowRun(whole) + (step ? `?${new URLSearchParams({ step })}` : "");
  }
  const id = job ?? whole;
  return id && subject !== "service" ? hrefOfRun(id) : hrefOfGroup(alert);
}
