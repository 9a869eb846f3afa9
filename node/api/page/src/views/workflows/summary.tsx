// A run that retention has deleted. Its summary has the states and durations of its steps.

import type { RunSummary } from "../../api/types";
import { moment, plural, span } from "../../format";
import { useResource } from "../../live/resource";
import { Badge, ErrorMessage, Loading, Panel, Prose, StateBadge } from "../../parts/widgets";
import { hrefOfWorkflow, where } from "../../router";
import { hrefOfTab, justAfter, paramsText, readHistory } from "./history";
import { stateOf } from "./steps";

/** A summary never changes. */
const POLL_MS = 3_600_000;
const SEARCHED_MAX = 20_000;

async function read(id: string, signal: AbortSignal): Promise<RunSummary> {
  const find = async (filter: Record<string, string>) => {
    const { runs } = await readHistory(
      new URLSearchParams({ ...filter, with_trials: "true", limit: String(SEARCHED_MAX) }).toString(),
      signal,
    );
    const run = runs.find((one) => one.id === id);
    if (run === undefined)
      throw new Error("This run was deleted. Its summary may still be on the workflow's Runs tab.");
    return run;
  };
  const time = where.peek().query.get("time") ?? (await find({ without_steps: "true" })).time;
  return find({ since: time, until: justAfter(time) });
}

export function Summary({ id }: { id: string }) {
  const { value, error, again } = useResource(id, [], POLL_MS, { read });
  const run = value.value;
  if (run === null)
    return error.value === null ? <Loading what="the summary" /> : <ErrorMessage what={error.value} onAgain={again} />;
  const facts = [
    paramsText(run.params),
    `version ${run.version}`,
    `ended ${moment(run.finished_at)}`,
    run.round > 0 && `retried ${plural(run.round, "time")}`,
  ];
  return (
    <>
      <div class="job-head">
        <div>
          <p class="job-title">
            <a href={hrefOfWorkflow(run.workflow)}>{run.workflow}</a> for {run.local_time}
          </p>
          <p class="mono muted">{run.id}</p>
          <p class="note">{facts.filter(Boolean).join(" · ")}</p>
        </div>
        <p class="job-state">
          <StateBadge state={run.state} />
          {run.trial && <Badge word="trial" tone="calm" />}
          <span>Took {span(run.duration_ms)}</span>
          {run.error && (
            <span class="job-error">
              <Prose text={run.error} />
            </span>
          )}
        </p>
      </div>
      <Panel title="Run summary" id="summary">
        <p class="bar muted">
          <span>
            This run's jobs and output were deleted after the retention period. To run this date again, start a{" "}
            <a href={hrefOfTab(run.workflow, "backfill")}>backfill</a>.
          </span>
        </p>
        <table class="plain summary">
          <thead>
            <tr>
              <th scope="col">Step</th>
              <th scope="col">State</th>
              <th scope="col" class="num">
                {" "}
                Duration{" "}
              </th>
              <th scope="col" class="num waited">
                Waited
              </th>
            </tr>
          </thead>
          <tbody>
            {Object.entries(run.steps).map(([name, step]) => (
              <tr key={name}>
                <th scope="row">{name}</th>
                <td>
                  <Badge word={stateOf(step)} />
                  {step.attempts > 1 && <small>{step.attempts} attempts</small>}
                </td>
                <td class="num">{span(step.duration_ms)}</td>
                <td class="num waited">{span(step.waited_ms)}</td>
              </tr>
            ))}
          </tbody>
        </table>
      </Panel>
    </>
  );
}
