// One job: its state and the reason for it, its attempts, its live output, and the commands that do the same as this
// page.

import { useSignal } from "@preact/signals";
import type { ComponentChildren } from "preact";
import { useEffect } from "preact/hooks";
import { requestJson, requestText, RequestError, token, url, errorText } from "../api/client";
import { argumentsOf, readJob } from "../api/job";
import {
  type Attempt,
  ENDED,
  type ExactJob,
  type Explanation,
  type Group,
  type Job as JobRow,
  type JobStory,
} from "../api/types";
import { curl, relais } from "../commands";
import { bytes, count, gist, instant, plural, moment, span } from "../format";
import { listen } from "../live/connection";
import { useResource } from "../live/resource";
import { described, testCommandOf } from "../live/rows";
import {
  Ago,
  Badge,
  Empty,
  Loading,
  Meter,
  Panel,
  Progress,
  Prose,
  MARKED,
  Took,
  ErrorMessage,
  DataTable,
} from "../parts/widgets";
import { Command } from "../parts/command";
import { confirmed } from "../parts/dialogs";
import { LogView } from "../parts/log/view";
import { Timeline, where } from "../parts/timeline";
import { Json, Result } from "../parts/values";
import { textsOf, Warnings } from "../parts/warnings";
import { may, mayDescribe } from "../rights";
import { hrefOf, hrefOfJob, hrefOfService, hrefOfWorkflowRun } from "../router";
import { CopiedFiles } from "./job/copied_files";
import { CopiedRange } from "./job/copied_range";
import { Relatives } from "./job/relatives";
import { WaitingActions } from "./job/waiting";
import { RunView } from "./workflows/run";

const DEBOUNCE_MS = 120;
/** How often a running job's progress is asked for: no event tells it. */
const POLL_MS = 2_000;

function pathOf(id: string, rest = ""): string {
  return `v1/jobs/${encodeURIComponent(id)}${rest}`;
}

function waits(job: JobRow | null): boolean {
  return job !== null && !ENDED.has(job.state) && job.state !== "running";
}

/** A job with its details. They are read again after each of its events. */
function useJob(id: string) {
  const job = useSignal<ExactJob | null>(null);
  const why = useSignal<Explanation | null>(null);
  const story = useSignal<JobStory | null>(null);
  const error = useSignal<RequestError | Error | null>(null);
  const again = useSignal(0);
  useEffect(() => {
    const stop = new AbortController();
    let timer: ReturnType<typeof setTimeout> | undefined;
    let due = Infinity;
    const read = async () => {
      try {
        const all = await Promise.all([
          requestText(pathOf(id), { signal: stop.signal }).then(readJob),
          requestJson<Explanation>(pathOf(id, "/explain"), { signal: stop.signal }),
          requestJson<JobStory>(pathOf(id, "/events"), { signal: stop.signal }),
        ]);
        [job.value, why.value, story.value] = all;
        error.value = null;
      } catch (thrown) {
        if (stop.signal.aborted) return;
        if (thrown instanceof RequestError && thrown.status === 404) job.value = null;
        error.value = thrown instanceof Error ? thrown : new Error(errorText(thrown));
      }
    };
    const soon = (after: number) => {
      if (performance.now() + after >= due) return;
      clearTimeout(timer);
      due = performance.now() + after;
      timer = setTimeout(() => {
        due = Infinity;
        void read();
      }, after);
    };
    void read();
    const unsubscribe = listen(({ name, data }) => {
      const known = job.peek()?.id ?? id;
      if (name === "reset" || data.job === known) soon(DEBOUNCE_MS);
      // What it waits for may have changed with any other job or node.
      else if (waits(job.peek())) soon(POLL_MS);
    });
    const poll = setInterval(() => {
      if (!document.hidden && (job.peek()?.state === "running" || error.peek() !== null)) soon(0);
    }, POLL_MS);
    return () => {
      stop.abort();
      clearTimeout(timer);
      clearInterval(poll);
      unsubscribe();
    };
  }, [id, again.value]);
  return { job, why, story, error, retry: () => (again.value += 1) };
}

export function JobView({ id }: { id: string }) {
  const { job, why, story, error, retry } = useJob(id);
  const failed = error.value;
  if (job.value === null) {
    if (failed === null) return <Loading what="the job" />;
    if (failed instanceof RequestError && failed.status === 404)
      return (
        <Empty title="Job not found">
          <p>
            <Prose text={failed.message} />
          </p>
          <p>
            <a href={hrefOf("jobs")}>All jobs</a>
          </p>
        </Empty>
      );
    return <ErrorMessage what={failed.message} onAgain={retry} />;
  }
  const one = job.value;
  if (one.run === one.id) return <RunView id={one.id} />;
  const message = one.error?.message.trim() ?? "";
  const output = <LogView key={one.id} job={one.id} attempts={one.attempts.map((each) => each.number)} />;
  return (
    <>
      {failed && <ErrorMessage what={failed.message} onAgain={retry} />}
      <Head job={one} canRetry={why.value?.can_retry ?? false} retryWarnings={textsOf(why.value?.warnings)} />
      <section class="panel why" aria-label="Explanation">
        <p>
          <b>Why: </b>
          <Prose text={why.value?.why.replace(message, () => one.error?.line ?? message) ?? "…"} />
        </p>
        {message.includes("\n") && (
          <pre tabIndex={0} aria-label="Error">
            <code>{message}</code>
          </pre>
        )}
        {why.value && <Relatives job={one} explanation={why.value} />}
        {one.progress && (
          <p class="job-progress">
            <b>Progress: </b>
            <Progress text={one.progress} />
          </p>
        )}
        {one.checkpoint && one.kind !== "copy" && (
          <p class="job-progress">
            <b>Checkpoint: </b>
            <span class="progress">
              <span class="clip">{one.checkpoint}</span>
            </span>
          </p>
        )}
        {one.kind === "copy" && one.state === "succeeded" && <CopiedRange result={one.result} />}
        {one.group && <GroupProgress id={one.group} index={one.array?.index ?? null} />}
      </section>
      <Panel title="Attempts" id="attempts">
        <Attempts job={one} forgotten={story.value?.forgotten_attempts ?? 0} />
      </Panel>
      <Panel title="Output" id="output">
        {one.kind === "copy" ? <CopiedFiles job={one}>{output}</CopiedFiles> : output}
      </Panel>
      <div class="columns">
        <Panel title="Events" id="events">
          <Events story={story.value} />
        </Panel>
        <Panel title="Details" id="facts">
          <Facts job={one} />
        </Panel>
      </div>
      <div class="columns">
        <Panel title="Payload" id="payload">
          <Json text={one.exact.payload} label="Payload" />
        </Panel>
        <Panel title="Result" id="result">
          {one.exact.result === null ? (
            <Empty title="No result">
              <p>
                To return a result, write JSON to <code>$RELAIS_RESULT_FILE</code>.
              </p>
            </Empty>
          ) : (
            <Result kind={one.kind} text={one.exact.result} />
          )}
        </Panel>
      </div>
      {(one.exact.metadata !== "{}" || one.exact.input !== null) && (
        <div class="columns">
          {one.exact.input !== null && (
            <Panel title="Array item" id="input">
              <Json text={one.exact.input} label="Array item" />
            </Panel>
          )}
          {one.exact.metadata !== "{}" && (
            <Panel title="Metadata" id="metadata">
              <Json text={one.exact.metadata} label="Metadata" />
            </Panel>
          )}
        </div>
      )}
      <Panel title="Equivalent commands" id="same">
        <Commands job={one} canRetry={why.value?.can_retry ?? false} />
      </Panel>
    </>
  );
}

/** The outcome of a job for every node on each of those nodes. */
function NodeOutcomes({ nodes }: { nodes: NonNullable<Group["nodes"]> }) {
  return (
    <DataTable label="Outcome on each node">
      <table>
        <thead>
          <tr>
            <th>Node</th>
            <th>Outcome</th>
            <th>Reason</th>
          </tr>
        </thead>
        <tbody>
          {nodes.map((one) => (
            <tr key={one.node}>
              <td>{one.job ? <a href={hrefOfJob(one.job)}>{one.node}</a> : one.node}</td>
              <td>
                <Badge word={one.outcome} />
              </td>
              <td>{one.reason}</td>
            </tr>
          ))}
        </tbody>
      </table>
    </DataTable>
  );
}

/** How many jobs of the array have ended. */
function GroupProgress({ id, index }: { id: string; index: number | null }) {
  const { value } = useResource<Group>(`v1/groups/${id}?consistency=local`, ["group.", "reset"], POLL_MS * 2);
  const group = value.value;
  if (group === null) return null;
  if (group.nodes) return <NodeOutcomes nodes={group.nodes} />;
  const said = `${count(group.ended)} of ${plural(group.total, "job")} finished`;
  return (
    <p class="job-progress">
      <b>Array: </b>
      <span class="progress">
        <Meter part={group.ended} whole={group.total} label={said} />
        <span>
          {said}. {index !== null && `This job has index ${count(index)}. `}
          <a href={hrefOf("jobs", { group: id })}>Show all</a>
        </span>
      </span>
    </p>
  );
}

function Head({ job, canRetry, retryWarnings }: { job: ExactJob; canRetry: boolean; retryWarnings: string[] }) {
  const mayChange = may(job.kind === "workflow" ? "run" : "submit", job.queue);
  return (
    <div class="job-head">
      <div>
        <p class="job-title">{job.name ?? described(job)}</p>
        {job.requires.task && (
          <p class="mono call" id="call">
            {job.requires.task}({argumentsOf(job.exact.payload)})
          </p>
        )}
        <p class="mono muted">{job.id}</p>
        {testCommandOf(job) !== null && (
          <p class="note">
            This job was created by a <code>relais</code> {testCommandOf(job)}.
          </p>
        )}
      </div>
      <p class="job-state" id="job-state" data-state={job.state}>
        <Badge word={job.marked_done ? MARKED : job.state} />
        {job.cancel_requested && !ENDED.has(job.state) && <Badge word="cancel requested" tone="warn" />}
        {job.cancel_requested?.unreachable_node && <Badge word="node unreachable: may still be running" tone="warn" />}
        {job.error && (
          <span class="job-error">
            <Prose text={gist(job.error)} />
          </span>
        )}
      </p>
      <div class="buttons">
        {canRetry && (mayChange || may("operate", job.queue)) && (
          <button type="button" class="primary" onClick={() => retryJob(job, retryWarnings)}>
            Retry
          </button>
        )}
        {mayChange && waits(job) && <WaitingActions job={job} />}
        {!ENDED.has(job.state) && mayChange && (
          <button type="button" onClick={() => cancelJob(job)}>
            Cancel…
          </button>
        )}
        {mayDescribe(job) && (
          <a class="button" href={hrefOf("submit", { like: job.id })}>
            Clone
          </a>
        )}
      </div>
    </div>
  );
}

function retryJob(job: JobRow, warnings: string[]): void {
  confirmed({
    title: "Retry this job?",
    body: (
      <>
        <p>The job will be queued again, and its retry count starts over.</p>
        <Warnings texts={warnings} />
      </>
    ),
    verb: "Retry job",
    act: async () => {
      await requestJson(pathOf(job.id, ":retry"), { method: "POST" });
      return "Queued the job again.";
    },
  });
}

function cancelJob(job: JobRow): void {
  let reason = "";
  confirmed({
    title: "Cancel this job?",
    body: (
      <>
        <p>
          {job.state === "running"
            ? `The job is running on ${job.node ?? job.worker} and will be stopped.`
            : "The job won't start."}
        </p>
        <label>
          Reason (optional)
          <input maxLength={500} onInput={(event) => (reason = event.currentTarget.value)} />
        </label>
      </>
    ),
    verb: "Cancel job",
    danger: true,
    act: async () => {
      const now = await requestJson<JobRow>(pathOf(job.id, ":cancel"), { method: "POST", body: { reason } });
      return now.state === "cancelled" ? "Cancelled the job." : "Stopping the job.";
    },
  });
}

function Attempts({ job, forgotten }: { job: JobRow; forgotten: number }) {
  if (job.attempts.length === 0) return <Empty title={ENDED.has(job.state) ? "Never started" : "Not started yet"} />;
  return (
    <>
      <Timeline job={job} />
      <DataTable label="Attempt history">
        <table>
          <thead>
            <tr>
              <th scope="col">Attempt</th>
              <th scope="col">Ran on</th>
              <th scope="col">Outcome</th>
              <th scope="col">Exit code</th>
              <th scope="col">Started</th>
              <th scope="col" class="num">
                {" "}
                Duration{" "}
              </th>
              <th scope="col" class="num">
                CPU time
              </th>
              <th scope="col" class="num">
                Peak memory
              </th>
            </tr>
          </thead>
          <tbody>
            {job.attempts.map((one) => (
              <AttemptRow key={one.number} one={one} />
            ))}
          </tbody>
        </table>
      </DataTable>
      {forgotten > 0 && <p class="note">{count(forgotten)} earlier attempts are no longer recorded.</p>}
    </>
  );
}

function AttemptRow({ one }: { one: Attempt }) {
  return (
    <tr>
      <th scope="row" title={`epoch ${one.epoch}, fencing token ${one.fence}`}>
        {one.number}
      </th>
      <td>
        {where(one)}
        {one.resumed_from && <small>resumed from {one.resumed_from.slice(0, 40)}</small>}
      </td>
      <td>
        <Badge word={one.outcome ?? "running"} />
        {one.error && (
          <small>
            <Prose text={gist(one.error)} />
          </small>
        )}
      </td>
      <td>{one.signal !== null ? `signal ${one.signal}` : (one.exit_code ?? "–")}</td>
      <td>
        <time dateTime={one.started_at} title={moment(one.started_at)}>
          {instant(one.started_at)}
        </time>
      </td>
      <td class="num">
        <Took from={one.started_at} to={one.finished_at} />
      </td>
      <td class="num">{span(one.cpu_ms)}</td>
      <td class="num">{bytes(one.peak_memory_bytes)}</td>
    </tr>
  );
}

function Events({ story }: { story: JobStory | null }) {
  if (story === null) return <Loading what="events" />;
  const rest = (one: JobStory["events"][number]) =>
    [
      one.attempt && `attempt ${one.attempt}`,
      (one.node ?? one.worker) && `on ${one.node ?? one.worker}`,
      one.outcome,
      one.state !== one.event && one.state,
      one.reason,
      one.error && gist(one.error),
    ]
      .filter(Boolean)
      .join(", ");
  return (
    <ol class="events">
      {story.events.map((one, place) => (
        <li key={place}>
          <time dateTime={one.at} title={moment(one.at)}>
            {instant(one.at)}
          </time>
          <span>
            <b>{one.event.replaceAll("_", " ")}</b> <Prose text={rest(one)} />
            {one.due_at && (
              <>
                due <Ago at={one.due_at} />
              </>
            )}
          </span>
        </li>
      ))}
    </ol>
  );
}

function Facts({ job }: { job: JobRow }) {
  const fact = (name: string, value: ComponentChildren) =>
    value !== null &&
    value !== undefined &&
    value !== "" && (
      <div key={name}>
        <dt>{name}</dt>
        <dd>{value}</dd>
      </div>
    );
  const needs = [
    `${job.requires.slots} slot${job.requires.slots === 1 ? "" : "s"}`,
    job.requires.cpu !== null && `${job.requires.cpu} cores`,
    job.requires.memory,
    job.requires.task,
    ...Object.entries({ ...job.requires.labels, ...job.requires.resources }).map(([key, value]) => `${key}=${value}`),
  ];
  return (
    <dl class="facts">
      {fact("Kind", job.kind)}
      {fact("Queue", <a href={hrefOf("jobs", { queue: job.queue })}>{job.queue}</a>)}
      {fact("Task", job.requires.task && <a href={hrefOf("jobs", { task: job.requires.task })}>{job.requires.task}</a>)}
      {fact("Priority", String(job.priority))}
      {fact("Namespace", job.namespace)}
      {fact("Share", job.share)}
      {fact(
        "Debounce",
        job.debounce &&
          `${job.debounce.key}: waits ${job.debounce.delay}${job.debounce.max_wait ? `, at most ${job.debounce.max_wait}` : ""}`,
      )}
      {fact(
        "Created",
        <>
          {moment(job.created_at)} (<Ago at={job.created_at} />)
        </>,
      )}
      {fact("Due", job.due_at && <Ago at={job.due_at} />)}
      {fact("Started", job.started_at && moment(job.started_at))}
      {fact("Finished", job.finished_at && moment(job.finished_at))}
      {fact(
        "Waited",
        job.queued_at &&
          job.attempts.length === 1 &&
          job.attempts[0] &&
          span(Date.parse(job.attempts[0].started_at) - Date.parse(job.queued_at)),
      )}
      {fact("Exit code", job.exit_code === null ? null : String(job.exit_code))}
      {fact("Timeout", job.timeout)}
      {fact("Grace period", job.grace)}
      {fact("Attempts", `at most ${count(job.retry.max_attempts)} failed, ${count(job.retry.max_lost)} lost`)}
      {fact("Requires", needs.filter(Boolean).join(", "))}
      {fact("Placement", job.placement)}
      {fact(
        "Schedule",
        job.schedule && (
          <>
            <a href={hrefOf("schedules", { name: job.schedule })}>{job.schedule}</a>
            {job.scheduled_at && `, for ${moment(job.scheduled_at)}`}
          </>
        ),
      )}
      {fact("Service", job.service && <a href={hrefOfService(job.service)}>{job.service}</a>)}
      {fact(
        "Step",
        job.run && (
          <>
            {job.step} of <a href={hrefOfWorkflowRun(job.run)}>this {job.trial ? "trial" : "run"}</a>
          </>
        ),
      )}
      {fact("Group", job.group && <a href={hrefOf("jobs", { group: job.group })}>{job.group}</a>)}
      {fact("Array index", job.array && String(job.array.index))}
      {fact(
        "Labels",
        Object.entries(job.labels)
          .map(([key, value]) => `${key}=${value}`)
          .join(", "),
      )}
      {fact("Fencing token", job.attempts.at(-1)?.fence)}
      {fact("Submitted by", job.submitted_by)}
      {fact("Stored on", job.durability === "majority" ? "a majority of the voters" : "one node")}
      {fact(
        "Duplicates",
        job.duplicate_executions > 0 ? plural(job.duplicate_executions, "duplicate execution") : null,
      )}
    </dl>
  );
}

function Commands({ job, canRetry }: { job: ExactJob; canRetry: boolean }) {
  const hasToken = token.value !== null;
  return (
    <>
      <Command label="View (curl)" text={curl({ method: "GET", url: url(pathOf(job.id)), hasToken })} />
      <Command label="View (CLI)" text={relais("job", job.id)} />
      <Command label="Follow output (CLI)" text={relais("logs", "-f", job.id)} />
      {canRetry && (
        <Command
          label="Retry (curl)"
          text={curl({ method: "POST", url: url(pathOf(job.id, ":retry")), hasToken, body: {} })}
        />
      )}
      {canRetry && <Command label="Retry (CLI)" text={relais("retry", job.id)} />}
      {!ENDED.has(job.state) && (
        <Command
          label="Cancel (curl)"
          text={curl({ method: "POST", url: url(pathOf(job.id, ":cancel")), hasToken, body: { reason: "" } })}
        />
      )}
      {!ENDED.has(job.state) && <Command label="Cancel (CLI)" text={relais("cancel", job.id)} />}
      <Command
        label="Clone (curl)"
        text={curl({ method: "POST", url: url(pathOf(job.id, ":clone")), hasToken, body: {} })}
      />
    </>
  );
}
