// The output of a job, with the tools to follow, search and download it.

import { useComputed, useSignal } from "@preact/signals";
import { ChevronDown, ChevronUp, Clock, Download, Pause, Play, TextWrap, TriangleAlert } from "lucide-preact";
import { useEffect, useMemo } from "preact/hooks";
import { download } from "../../api/download";
import { bytes, count } from "../../format";
import { JobLog, type LogState, type LogStream } from "../../live/log";
import { where } from "../../router";
import { done } from "../dialogs";
import { IconButton } from "../icon_button";
import { type Goal, Lines } from "./lines";
import { shown } from "../../live/log_text";

const STREAMS: LogStream[] = ["merged", "stdout", "stderr"];
const STATE_WORDS: Record<LogState, string> = {
  following: "Following the output",
  paused: "Paused",
  ended: "End of output",
  broken: "Can't read the output",
};

interface Props {
  job: string;
  attempts: number[];
}

/** What a link to a line has put in the address. */
function linkedPlace(): { attempt: number | null; stream: LogStream; line: number | null } {
  const query = where.value.view === "job" ? where.value.query : new URLSearchParams();
  const number = (name: string) => (/^[1-9]\d{0,8}$/.test(query.get(name) ?? "") ? Number(query.get(name)) : null);
  const stream = STREAMS.find((one) => one === query.get("stream")) ?? "merged";
  return { attempt: number("attempt"), stream, line: number("line") };
}

export function LogView({ job, attempts }: Props) {
  const linked = linkedPlace();
  const attempt = useSignal(linked.attempt);
  const stream = useSignal(linked.stream);
  const wraps = useSignal(true);
  const showsTimes = useSignal(false);
  const goal = useSignal<Goal | null>(null);

  const latest = attempts.at(-1) ?? 0;
  const followed = useSignal(latest);
  const log = useMemo(
    () => new JobLog(job, attempt.value, stream.value),
    [job, attempt.value, stream.value, followed.value],
  );
  // A log follows automatic retries by itself, but it ends with the job. A manual retry needs a new one.
  const missesRetry =
    attempt.value === null && log.state.value === "ended" && latest > Math.max(followed.value, log.attemptShown);
  useEffect(() => {
    if (missesRetry) followed.value = latest;
  }, [missesRetry]);
  useEffect(() => {
    goal.value = null;
    log.start();
    return () => log.end();
  }, [log]);

  void log.turn.value;
  const jumpTo = (place: number) => (goal.value = place < 0 ? null : { line: log.dropped + place });
  const errors = log.lines.flatMap((line, place) => (line.level === "error" ? [place] : []));

  const mayBeLinked = linked.line !== null && log.hasNumbers && stream.value === linked.stream;
  const linkedLine = mayBeLinked
    ? log.lines.findIndex((line) => line.number === linked.line && line.attempt === (linked.attempt ?? line.attempt))
    : -1;
  useEffect(() => {
    if (linkedLine < 0) return;
    jumpTo(linkedLine);
    document.querySelector(".log")?.scrollIntoView({ block: "center" });
  }, [log, linked.line, linkedLine >= 0]);

  const needle = useSignal("");
  const state = log.state.value;
  return (
    <>
      <div class="log-tools">
        <Search key={`${attempt.value} ${stream.value} ${followed.value}`} log={log} needle={needle} onJump={jumpTo} />
        <ErrorButtons errors={errors} current={goal.value && goal.value.line - log.dropped} onJump={jumpTo} />
        <span class="grow" />
        <select
          aria-label="Stream"
          value={stream.value}
          onChange={(event) => (stream.value = event.currentTarget.value as LogStream)}
        >
          {STREAMS.map((one) => (
            <option key={one} value={one}>
              {one === "merged" ? "All output" : one}
            </option>
          ))}
        </select>
        {attempts.length > 1 && (
          <select
            aria-label="Attempt"
            value={attempt.value ?? ""}
            onChange={(event) => (attempt.value = Number(event.currentTarget.value) || null)}
          >
            <option value="">Latest attempt</option>
            {attempts.map((one) => (
              <option key={one} value={one}>
                Attempt {one}
              </option>
            ))}
          </select>
        )}
        <span class="tool-group">
          {state === "following" && <IconButton icon={Pause} label="Pause" onClick={() => log.pause()} />}
          {(state === "paused" || state === "broken") && (
            <IconButton icon={Play} label="Resume" class="primary" onClick={() => log.start()} />
          )}
          <IconButton
            icon={TextWrap}
            label="Wrap lines"
            pressed={wraps.value}
            onClick={() => {
              wraps.value = !wraps.value;
              // A new object makes the log jump to the same line again.
              goal.value &&= { ...goal.value };
            }}
          />
          <IconButton
            icon={Clock}
            label="Show timestamps"
            pressed={showsTimes.value}
            onClick={() => (showsTimes.value = !showsTimes.value)}
          />
          <IconButton
            icon={Download}
            label="Download"
            onClick={() => void done(() => download(log.path(false), fileName(log)))}
          />
        </span>
      </div>
      <Lines log={log} goal={goal.value} needle={needle.value} wraps={wraps.value} showsTimes={showsTimes.value} />
      <p class="note" id="log-state" data-state={state}>
        <span role="status">{STATE_WORDS[state]}</span>
        {log.error.value && `: ${log.error.value}`}
        {log.isCut && ". Download the output to see earlier lines"}
        {log.missing.value > 0 && `. ${bytes(log.missing.value)} from the middle are no longer stored`}
      </p>
    </>
  );
}

interface ErrorButtonsProps {
  /** The positions of the lines that report an error. */
  errors: number[];
  current: number | null;
  onJump: (place: number) => void;
}

/** Programs often recover from their first error, so the last one is just as easy to reach. */
function ErrorButtons({ errors, current, onJump }: ErrorButtonsProps) {
  const [first, last] = [errors[0], errors.at(-1)];
  if (first === undefined || last === undefined) return null;

  const next = current !== null && errors.includes(current) ? errors.find((place) => place > current) : undefined;
  return (
    <span class="tool-group">
      <button type="button" onClick={() => onJump(next ?? first)}>
        <TriangleAlert /> {next === undefined ? "First error" : "Next error"}
      </button>
      {last !== first && (
        <button type="button" onClick={() => onJump(last)}>
          Last error
        </button>
      )}
    </span>
  );
}

interface SearchProps {
  log: JobLog;
  needle: { value: string };
  /** Gets the position of a line, or -1 if nothing matches. */
  onJump: (place: number) => void;
}

function Search({ log, needle, onJump }: SearchProps) {
  const current = useSignal(0);
  const matches = useComputed(() => {
    void log.turn.value;
    const wanted = needle.value.toLowerCase();
    if (wanted === "") return [];
    return log.lines.flatMap((line, place) => (shown(line.text).toLowerCase().includes(wanted) ? [place] : []));
  });

  const total = matches.value.length;
  const show = (match: number) => {
    current.value = match;
    onJump(matches.value[match] ?? -1);
  };
  const step = (by: number) => total > 0 && show((current.value + by + total) % total);
  return (
    <span class="tool-group log-search">
      <input
        id="log-search"
        type="search"
        aria-label="Search the output"
        placeholder="Search the output"
        value={needle.value}
        onInput={(event) => {
          needle.value = event.currentTarget.value;
          show(0);
        }}
        onKeyDown={(event) => event.key === "Enter" && step(event.shiftKey ? -1 : 1)}
      />
      {total > 1 && <IconButton icon={ChevronUp} label="Previous match" onClick={() => step(-1)} />}
      {total > 1 && <IconButton icon={ChevronDown} label="Next match" onClick={() => step(1)} />}
      <span class="muted" role="status">
        {needle.value !== "" && (total === 0 ? "No matches" : `${current.value + 1} of ${count(total)}`)}
      </span>
    </span>
  );
}

function fileName(log: JobLog): string {
  const attempt = log.attempt === null ? "" : `.${log.attempt}`;
  return `${log.job}${attempt}${log.stream === "merged" ? "" : `.${log.stream}`}.log`;
}
