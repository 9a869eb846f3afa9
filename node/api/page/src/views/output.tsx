// Searches the output of jobs on the nodes that hold it, and says what was not searched.

import { useSignal } from "@preact/signals";
import { useEffect, useMemo } from "preact/hooks";
import { errorText, requestJson } from "../api/client";
import type { LogMatch, LogSearch, NotSearched } from "../api/types";
import { plural, shortId } from "../format";
import { Empty, ErrorMessage, Loading, Prose } from "../parts/widgets";
import { hrefOfJob, setInQuery } from "../router";
import { asked, Filter, query, Ways } from "./jobs/filter";
import { marked } from "../parts/marked";

const SCOPES = ["workflow", "run"];
const UNSEARCHED_SHOWN = 100;

function searchOf(address: URLSearchParams): string {
  const search = asked(address);
  for (const name of ["pattern", ...SCOPES]) {
    const value = address.get(name);
    if (value) search.set(name, value);
  }
  search.set("fixed", String(!address.has("regex")));
  search.set("ignore_case", String(!address.has("case")));
  return search.toString();
}

export function OutputSearch() {
  const address = query.value;
  const pattern = address.get("pattern") ?? "";
  const turn = useSignal(0);
  const search = useMemo(() => searchOf(address), [address.toString(), turn.value]);
  const submit = (form: HTMLFormElement) => {
    setInQuery("pattern", new FormData(form).get("pattern") as string);
    turn.value += 1;
  };
  const box = (name: string, label: string) => (
    <label class="check">
      <input
        type="checkbox"
        checked={address.has(name)}
        onChange={() => setInQuery(name, address.has(name) ? "" : "true")}
      />{" "}
      {label}
    </label>
  );

  return (
    <>
      <Ways />
      <form
        class="output-form"
        onSubmit={(event) => {
          event.preventDefault();
          submit(event.currentTarget);
        }}
      >
        <label class="grow">
          Text to find
          <input name="pattern" type="search" defaultValue={pattern} required />
        </label>
        <button class="primary">Search</button>
        {box("regex", "Regular expression")}
        {box("case", "Match case")}
      </form>
      <Filter view="output" />
      {SCOPES.filter((name) => address.has(name)).map((name) => (
        <p key={name} class="bar">
          <span>
            Only in the {name} <b>{address.get(name)}</b>
          </span>
          <button type="button" onClick={() => setInQuery(name, "")}>
            Search everywhere
          </button>
        </p>
      ))}
      {pattern === "" ? (
        <Empty title="Search the output of your jobs">
          <p>The newest jobs are searched first.</p>
        </Empty>
      ) : (
        <Results key={`${turn.value} ${search}`} search={search} needle={address.has("regex") ? "" : pattern} />
      )}
    </>
  );
}

function Results({ search, needle }: { search: string; needle: string }) {
  const pages = useSignal<LogSearch[]>([]);
  const error = useSignal<string | null>(null);
  const isBusy = useSignal(true);
  const stop = useMemo(() => new AbortController(), []);
  const cursor = pages.value.at(-1)?.next_cursor;

  const readOn = async () => {
    isBusy.value = true;
    error.value = null;
    try {
      const page = await requestJson<LogSearch>(
        `v1/logs:search?${search}${cursor ? `&cursor=${encodeURIComponent(cursor)}` : ""}`,
        { signal: stop.signal },
      );
      pages.value = [...pages.value, page];
    } catch (thrown) {
      error.value = errorText(thrown);
    }
    isBusy.value = false;
  };
  useEffect(() => {
    void readOn();
    return () => stop.abort();
  }, []);

  const matches = pages.value.flatMap((page) => page.matches);
  const searched = pages.value.reduce((sum, page) => sum + page.searched_jobs, 0);
  return (
    <>
      {pages.value.length > 0 && (
        <p class="bar" role="status" id="found">
          {plural(matches.length, "line")} found in {plural(searched, "searched job")}.
          {cursor && " Older jobs haven't been searched yet."}
        </p>
      )}
      <Unsearched all={pages.value.flatMap((page) => page.not_searched)} />
      {matches.length > 0 && (
        <ul class="panel matches">
          {[...byAttempt(matches)].map(([key, lines]) => (
            <Lines key={key} lines={lines} needle={needle} />
          ))}
        </ul>
      )}
      {error.value !== null && <ErrorMessage what={error.value} onAgain={() => void readOn()} />}
      {isBusy.value ? (
        <Loading what="matches" />
      ) : (
        cursor && (
          <button type="button" onClick={() => void readOn()}>
            Keep searching
          </button>
        )
      )}
    </>
  );
}

function byAttempt(matches: LogMatch[]): Map<string, LogMatch[]> {
  const groups = new Map<string, LogMatch[]>();
  for (const match of matches) {
    const key = `${match.job} ${match.attempt}`;
    groups.set(key, [...(groups.get(key) ?? []), match]);
  }
  return groups;
}

function Lines({ lines, needle }: { lines: LogMatch[]; needle: string }) {
  const [first] = lines;
  if (first === undefined) return null;
  return (
    <li>
      <p>
        <a href={hrefOfJob(first.job)}>{first.name || "Job"}</a>{" "}
        <span class="note">
          {shortId(first.job)}, attempt {first.attempt}
        </span>
      </p>
      {lines.map((one, at) => (
        <p key={at} class="match mono">
          <a class="muted" href={`${hrefOfJob(one.job)}?attempt=${one.attempt}&stream=${one.stream}&line=${one.line}`}>
            {one.stream}:{one.line}
          </a>
          <span>{marked(one.text, needle)}</span>
        </p>
      ))}
    </li>
  );
}

function Unsearched({ all }: { all: NotSearched[] }) {
  if (all.length === 0) return null;
  return (
    <details class="warning">
      <summary>
        Output of {plural(new Set(all.map((one) => one.job)).size, "job")} couldn't be searched completely
      </summary>
      <ul>
        {all.slice(0, UNSEARCHED_SHOWN).map((one, at) => (
          <li key={at}>
            <a href={hrefOfJob(one.job)}>{shortId(one.job)}</a>, attempt {one.attempt}: <Prose text={one.reason} />
          </li>
        ))}
        {all.length > UNSEARCHED_SHOWN && <li>and {all.length - UNSEARCHED_SHOWN} more</li>}
      </ul>
    </details>
  );
}
