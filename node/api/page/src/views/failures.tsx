// The failed jobs in groups of the same task and error, each with a button that retries it.

import { useMemo } from "preact/hooks";
import type { FailureGroup, FailurePage } from "../api/types";
import { count, plural, shortId } from "../format";
import { useResource } from "../live/resource";
import { Ago, Empty, ErrorMessage, Loading } from "../parts/widgets";
import { may } from "../rights";
import { hrefOf, hrefOfJob } from "../router";
import { bulk } from "./jobs/bulk";
import { asked, Filter, query, Ways } from "./jobs/filter";

/** The node reads all failed jobs for an answer. */
const POLL_MS = 20_000;

export function Failures() {
  const filter = useMemo(() => asked(query.peek()).toString(), [query.value.toString()]);
  return (
    <>
      <Ways />
      <Filter view="failures" />
      <Groups key={filter} filter={filter} />
    </>
  );
}

function Groups({ filter }: { filter: string }) {
  const { value, error, again } = useResource<FailurePage>(`v1/jobs:failures?limit=100&${filter}`, ["reset"], POLL_MS);
  const page = value.value;
  if (error.value !== null) return <ErrorMessage what={error.value} onAgain={again} />;
  if (page === null) return <Loading what="failures" />;

  const retry = (group: FailureGroup) => {
    const about = { words: `${group.name}, with errors such as: ${group.error_line ?? group.error}`, onChange: again };
    void bulk("retry", new URLSearchParams(`${filter}&failure=${group.id}`), about);
  };
  return (
    <>
      {page.truncated && (
        <p class="warning">Only the newest failures are counted. Narrow the filter to see the others.</p>
      )}
      {page.groups.length === 0 ? (
        <Empty title="No failed jobs to group" />
      ) : (
        <ul class="panel failure-groups">
          {page.groups.map((group) => (
            <Group key={group.id} group={group} onRetry={() => retry(group)} />
          ))}
        </ul>
      )}
      <p class="note">
        Errors that differ only in IDs and numbers are grouped together.
        {page.more_groups > 0 && ` ${plural(page.more_groups, "smaller group")} not shown.`}
        {page.left_out > 0 && (
          <>
            {" "}
            This list excludes {plural(page.left_out, "job")} from workflows and services. See the{" "}
            <a href={hrefOf("runs", { state: "failed" })}>failed runs</a>.
          </>
        )}
      </p>
    </>
  );
}

function Group({ group, onRetry }: { group: FailureGroup; onRetry: () => void }) {
  return (
    <li>
      <b class="failure-count">{count(group.count)}</b>
      <div>
        <h2>{group.name}</h2>
        <p class="job-error">{group.error_line ?? group.error}</p>
        <small>
          Queue {group.queue}
          {group.namespace && ` · namespace ${group.namespace}`} · last <Ago at={group.last_failed_at} />
          {group.count > 1 && (
            <>
              {" "}
              · first <Ago at={group.first_failed_at} />
            </>
          )}
        </small>
        <details>
          <summary>Newest jobs</summary>
          <p class="buttons">
            {group.jobs.map((id) => (
              <a key={id} class="mono" href={hrefOfJob(id)}>
                {shortId(id)}
              </a>
            ))}
          </p>
        </details>
      </div>
      {may("operate", group.queue) && (
        <button type="button" onClick={onRetry}>
          Retry {count(group.count)}…
        </button>
      )}
    </li>
  );
}
