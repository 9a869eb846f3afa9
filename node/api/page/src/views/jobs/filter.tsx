// The filter of jobs, which stands in the address. The list, the groups of failures and the search of output share it.

import { computed } from "@preact/signals";
import { STATES } from "../../api/types";
import { nodes, queueCount, queues } from "../../live/data";
import { FilterInput } from "../../parts/filter_input";
import { may } from "../../rights";
import { hrefOf, setInQuery, where } from "../../router";

const WAYS = [
  ["jobs", "List"],
  ["failures", "Grouped failures"],
  ["output", "Search output"],
] as const;
type Way = (typeof WAYS)[number][0];

const FIELDS = [
  "search",
  "state",
  "queue",
  "name",
  "task",
  "namespace",
  "node",
  "label",
  "group",
  "schedule",
  "since",
  "until",
] as const;
type Field = (typeof FIELDS)[number];

const SINCE: readonly [string, string][] = [
  ["", "any time"],
  ["15m", "15 minutes"],
  ["1h", "1 hour"],
  ["24h", "24 hours"],
  ["7d", "7 days"],
];

export const query = computed(() =>
  WAYS.some(([view]) => view === where.value.view) ? where.value.query : new URLSearchParams(),
);

/** The parameters of the address that the API accepts as a filter. */
export function asked(address: URLSearchParams): URLSearchParams {
  const isFilter = ([name, value]: [string, string]) => value !== "" && FIELDS.some((field) => field === name);
  return new URLSearchParams([...address].filter(isFilter));
}

export function filteredBeyondState(of: URLSearchParams): boolean {
  return FIELDS.some((field) => field !== "state" && (of.get(field) ?? "") !== "");
}

export function Filter({ view }: { view: Way }) {
  const value = (field: Field) => query.value.get(field) ?? "";
  const chosen = (field: Field) => (event: Event) =>
    setInQuery(field, (event.currentTarget as HTMLSelectElement).value);
  const since = value("since");
  const choices = SINCE.some(([one]) => one === since) ? SINCE : [...SINCE, [since, since] as const];
  const clean = FIELDS.every((field) => field === "state" || value(field) === "");
  return (
    <form class="filter" role="search" aria-label="Filter jobs" onSubmit={(event) => event.preventDefault()}>
      <label class="search">
        {view === "output" ? "Only jobs matching" : "Search"}
        <FilterInput
          field="search"
          id="filter-search"
          type="search"
          placeholder="ID, name, argument, error…"
          title="Matches a job's short ID, the first 4 or more characters of its ID, or any part of its name, command, URL, labels, arguments or error."
        />
      </label>
      {value("name") !== "" && (
        <label>
          Name contains
          <FilterInput field="name" />
        </label>
      )}
      <label>
        Queue
        {queueCount.value > (queues.value?.length ?? 0) ? (
          <FilterInput field="queue" list="filter-queues" placeholder="all" />
        ) : (
          <select value={value("queue")} onChange={chosen("queue")}>
            <option value="">all</option>
            {names(
              queues.value?.map((row) => row.name),
              value("queue"),
            ).map((one) => (
              <option key={one} value={one}>
                {one}
              </option>
            ))}
          </select>
        )}
      </label>
      <datalist id="filter-queues">
        {queues.value?.map((row) => (
          <option key={row.name} value={row.name} />
        ))}
      </datalist>
      <label>
        Node
        <select value={value("node")} onChange={chosen("node")}>
          <option value="">all</option>
          {names(
            nodes.value?.map((row) => row.name),
            value("node"),
          ).map((one) => (
            <option key={one} value={one}>
              {one}
            </option>
          ))}
        </select>
      </label>
      {view === "output" && (
        <label>
          State
          <select value={value("state")} onChange={chosen("state")}>
            <option value="">all</option>
            {STATES.map((one) => (
              <option key={one} value={one}>
                {one}
              </option>
            ))}
          </select>
        </label>
      )}
      <label>
        Task
        <FilterInput field="task" placeholder="all" title="The task's full name" />
      </label>
      <label>
        Namespace
        <FilterInput field="namespace" placeholder="all" title="The namespace of tasks and other external jobs" />
      </label>
      <label>
        Label
        <FilterInput field="label" placeholder="team:data" pattern="[^:]+:.*" title="KEY:VALUE" />
      </label>
      <label>
        Created within
        <select value={since} onChange={chosen("since")}>
          {choices.map(([one, said]) => (
            <option key={one} value={one}>
              {said}
            </option>
          ))}
        </select>
      </label>
      {value("schedule") !== "" && (
        <label>
          Schedule
          <FilterInput field="schedule" />
        </label>
      )}
      {value("group") !== "" && (
        <label>
          Group
          <FilterInput field="group" />
        </label>
      )}
      {/* It always takes up its space. Otherwise, applying a filter would move the button that is being clicked. */}
      <a
        class={clean ? "button invisible" : "button"}
        href={hrefOf(view, { state: value("state"), pattern: query.value.get("pattern") ?? "" })}
      >
        Clear
      </a>
    </form>
  );
}

function names(known: string[] | undefined, chosen: string): string[] {
  const all = [...(known ?? [])];
  if (chosen !== "" && !all.includes(chosen)) all.push(chosen);
  return all.sort();
}

/** Links between the three views, which keep the filter. */
export function Ways() {
  const href = (view: Way) => {
    const kept = [...query.value].filter(
      ([name]) => FIELDS.some((field) => field === name) && !(view === "failures" && name === "state"),
    );
    return hrefOf(view) + (kept.length > 0 ? `?${new URLSearchParams(kept)}` : "");
  };
  return (
    <nav class="ways" aria-label="Job views">
      {WAYS.map(([view, label]) => (
        <a key={view} class="button" href={href(view)} aria-current={where.value.view === view ? "page" : undefined}>
          {label}
        </a>
      ))}
      {may("submit") && (
        <a class="button primary" href={hrefOf("submit")}>
          Submit a job
        </a>
      )}
    </nav>
  );
}
