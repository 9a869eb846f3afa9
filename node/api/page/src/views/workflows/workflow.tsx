// One workflow: how it fares, and tabs for its runs, its graph, its history, its cursors and its source.

import type { Workflow } from "../../api/types";
import { useResource } from "../../live/resource";
import { Lacks } from "../../parts/lacks";
import { ProjectLine } from "../../parts/project";
import { Badge, ErrorMessage, Loading, Prose } from "../../parts/widgets";
import { may } from "../../rights";
import { hrefOf, hrefOfJob, hrefOfWorkflow, hrefOfWorkflowRun, where } from "../../router";
import { STATUS_TONE } from "../schedules/runs";
import { BackfillForm } from "./backfill";
import { Calendar } from "./calendar";
import { CursorsView } from "./cursors";
import { Grid } from "./grid";
import { hrefOfTab, recentRuns } from "./history";
import { Links } from "./links";
import { Plan } from "./plan";
import { RunsView } from "./runs";
import { Versions } from "./source";
import { PauseButton, StartButton } from "./start";
import { Trends } from "./trends";
import { Silence } from "../alerts/silence";

const POLL_MS = 3_000;
const TABS = ["grid", "graph", "runs", "calendar", "trends", "cursors", "source", "backfill"] as const;

export function WorkflowView({ name }: { name: string }) {
  const path = `v1/workflows/${encodeURIComponent(name)}`;
  const { value, error, again } = useResource<Workflow>(path, ["schedule.", "reset"], POLL_MS);
  const workflow = value.value;
  if (workflow === null)
    return error.value === null ? <Loading what="the workflow" /> : <ErrorMessage what={error.value} onAgain={again} />;
  const { queues = [] } = workflow;
  const mayRun = may("run", ...queues);
  const tabs = TABS.filter((one) => one !== "backfill" || mayRun);
  const hasRun = recentRuns(workflow).length > 0;
  const tab = tabs.find((one) => one === where.value.query.get("tab")) ?? (hasRun ? "grid" : "graph");
  return (
    <>
      {error.value && <ErrorMessage what={error.value} onAgain={again} />}
      <div class="job-head">
        <div>
          <p class="job-title">{name}</p>
          <p class="muted">{workflow.description}</p>
          <ProjectLine of={workflow} />
          <Links of={workflow} />
        </div>
        <p class="job-state">
          <Badge word={workflow.status} tone={STATUS_TONE[workflow.status]} />
          <Lacks of={workflow} />
          <span class="muted">
            Runs {workflow.times}; version {workflow.version}
          </span>
        </p>
        <div class="buttons">
          <a class="button" href={hrefOf("output", { workflow: name })}>
            Search output
          </a>
          {mayRun && <StartButton workflow={name} label="Start" />}
          <PauseButton workflow={workflow} onChange={again} />
          {workflow.channels.length > 0 && (
            <Silence target={`workflow/${name}`} mayChange={may("operate", ...queues)} />
          )}
        </div>
      </div>
      {workflow.failed_scan && (
        <p class="note" role="alert">
          New files aren't starting runs because <a href={hrefOfJob(workflow.failed_scan.job)}>the last scan</a> failed:{" "}
          <Prose text={workflow.failed_scan.error} />
        </p>
      )}
      {workflow.awaited?.map((missing, at) => (
        <p key={at} class="note">
          Still needs <a href={hrefOfWorkflow(missing.workflow)}>{missing.workflow}</a> for {missing.time}:{" "}
          {missing.reason}.
        </p>
      ))}
      {workflow.passed_over?.map((other) => (
        <p key={other.run} class="note">
          <a href={hrefOfWorkflowRun(other.run)}>The last successful run of {other.workflow}</a> used different
          parameters, so it doesn't count. To accept any parameters, write{" "}
          <code>{`{workflow: ${other.workflow}, params: any}`}</code>.
        </p>
      ))}
      <nav class="tabs" aria-label="Workflow views">
        <ul>
          {tabs.map((one) => (
            <li key={one}>
              <a href={hrefOfTab(name, one)} aria-current={one === tab ? "page" : undefined}>
                {one}
              </a>
            </li>
          ))}
        </ul>
      </nav>
      {tab === "graph" && <Plan workflow={workflow} />}
      {tab === "grid" && <Grid workflow={workflow} />}
      {tab === "runs" && <RunsView workflow={name} />}
      {tab === "calendar" && <Calendar workflow={workflow} />}
      {tab === "trends" && <Trends workflow={workflow} />}
      {tab === "cursors" && <CursorsView workflow={name} />}
      {tab === "source" && <Versions workflow={workflow} />}
      {tab === "backfill" && <BackfillForm workflow={workflow} />}
    </>
  );
}
