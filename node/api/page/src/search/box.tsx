// The search at the top of each view.

import { useSignal } from "@preact/signals";
import { useEffect } from "preact/hooks";
import { go, hrefOf } from "../router";
import { hrefOfRun } from "../views/schedules/runs";
import { askNode, type Hit, matching, readNames } from "./find";

const DEBOUNCE_MS = 200;
const WHOLE_ID = /^[\da-f]{8}(-[\da-f]{4}){3}-[\da-f]{12}$/;

/** The hits of the node for this text; none until it has answered. */
function useHitsOfNode(text: string): Hit[] {
  const answer = useSignal({ text: "", hits: [] as Hit[] });
  useEffect(() => {
    if (text === "") return undefined;
    const stop = new AbortController();
    const ask = async () => {
      const hits = await askNode(text, stop.signal);
      if (!stop.signal.aborted) answer.value = { text, hits };
    };
    const timer = setTimeout(ask, DEBOUNCE_MS);
    return () => {
      clearTimeout(timer);
      stop.abort();
    };
  }, [text]);
  return answer.value.text === text ? answer.value.hits : [];
}

export function Search() {
  const typed = useSignal("");
  const names = useSignal<Hit[]>([]);
  const chosen = useSignal(0);
  const hasFocus = useSignal(false);

  const text = typed.value.trim();
  const lastResort: Hit = WHOLE_ID.test(text)
    ? { kind: "id", name: text, href: hrefOfRun(text) }
    : { kind: "jobs", name: `All jobs matching “${text}”`, href: hrefOf("jobs", { search: text }) };
  const hits = [...matching(names.value, text), ...useHitsOfNode(text), lastResort];
  const isOpen = hasFocus.value && text !== "";

  const close = () => {
    typed.value = "";
    document.getElementById("search")?.blur();
  };
  const open = (hit: Hit) => {
    close();
    go(hit.href);
  };
  const press = (event: KeyboardEvent) => {
    if (event.key === "Escape") close();
    else if (!isOpen) return;
    else if (event.key === "Enter") open(hits[chosen.value] ?? lastResort);
    else if (event.key === "ArrowDown") chosen.value = (chosen.value + 1) % hits.length;
    else if (event.key === "ArrowUp") chosen.value = (chosen.value + hits.length - 1) % hits.length;
    else return;
    event.preventDefault();
  };
  const focus = async () => {
    hasFocus.value = true;
    names.value = await readNames();
  };

  return (
    <div class="finder" role="search" aria-label="Everything">
      <input
        id="search"
        role="combobox"
        autoComplete="off"
        placeholder="Search by name or ID"
        aria-label="Find anything"
        aria-autocomplete="list"
        aria-expanded={isOpen}
        aria-controls="search-hits"
        aria-activedescendant={isOpen ? `hit-${chosen.value}` : undefined}
        value={typed.value}
        onInput={(event) => {
          typed.value = event.currentTarget.value;
          chosen.value = 0;
        }}
        onFocus={focus}
        onBlur={() => (hasFocus.value = false)}
        onKeyDown={press}
      />
      {/* A press on the list must not take the focus from the field, or the list would close before the click. */}
      <ul
        id="search-hits"
        role="listbox"
        aria-label="Search results"
        hidden={!isOpen}
        onMouseDown={(event) => event.preventDefault()}
      >
        {isOpen &&
          hits.map((hit, at) => (
            <li key={at} id={`hit-${at}`} role="option" aria-selected={at === chosen.value} onClick={() => open(hit)}>
              <span class="muted">{hit.kind}</span>
              <span class="clip">{hit.name}</span>
              <small>{hit.detail}</small>
            </li>
          ))}
      </ul>
    </div>
  );
}
