// The scrolling lines of a log. Only a few blocks of lines are in the document, and spacers fill the rest. Wrapped lines
// differ in height, so each block is measured when it is drawn.

import { useSignal } from "@preact/signals";
import { useLayoutEffect, useMemo, useRef } from "preact/hooks";
import { instant, moment } from "../../format";
import type { JobLog, LogLine } from "../../live/log";
import { piecesOf } from "../../live/log_text";
import { hrefOfJob } from "../../router";
import { marked } from "../marked";

const LINE_PX = 20;
/** A log drops its oldest lines in multiples of this. */
const BLOCK_LINES = 50;
const BLOCKS_DRAWN = 4;

/** A line to scroll to, counting those that the log has dropped. Each jump is a new object. */
export interface Goal {
  line: number;
}

interface Props {
  log: JobLog;
  goal: Goal | null;
  needle: string;
  wraps: boolean;
  showsTimes: boolean;
}

export function Lines({ log, goal, needle, wraps, showsTimes }: Props) {
  const box = useRef<HTMLDivElement>(null);
  const followsEnd = useRef(true);
  const lastTop = useRef(0);
  const reachedGoal = useRef<Goal | null>(null);
  const wantedBlock = useSignal(0);
  const measured = useMemo(() => new Map<number, number>(), [log, wraps, showsTimes]);
  const lastMeasured = useRef(measured);
  void log.turn.value;

  const endLine = log.dropped + log.lines.length;
  const [firstBlock, endBlock] = [log.dropped / BLOCK_LINES, Math.ceil(endLine / BLOCK_LINES)];
  const linesOf = (block: number) => {
    const start = block * BLOCK_LINES - log.dropped;
    return log.lines.slice(start, start + BLOCK_LINES);
  };
  const heightOf = (block: number) =>
    measured.get(block) ?? Math.min(BLOCK_LINES, endLine - block * BLOCK_LINES) * LINE_PX;
  const heightBetween = (from: number, to: number) => {
    let height = 0;
    for (let block = from; block < to; block += 1) height += heightOf(block);
    return height;
  };

  const newGoal = goal === reachedGoal.current ? null : goal;
  // The signal is read on every render, even during a jump, or scrolling would no longer redraw the lines.
  const scrolledTo = wantedBlock.value;
  const wanted = newGoal === null ? scrolledTo : Math.floor(newGoal.line / BLOCK_LINES) - 1;
  const from = Math.max(firstBlock, Math.min(wanted, endBlock - BLOCKS_DRAWN));
  const to = Math.min(endBlock, from + BLOCKS_DRAWN);

  const onScroll = () => {
    if (box.current === null) return;
    const { scrollTop, scrollHeight, clientHeight } = box.current;
    let block = firstBlock;
    for (let end = heightOf(block); end <= scrollTop && block < endBlock; end += heightOf(block)) block += 1;
    wantedBlock.value = block - 1;

    // A scroll event comes a frame late, when there may be more lines. So only scrolling up stops the following.
    const isAtEnd = scrollHeight - scrollTop - clientHeight < LINE_PX * 1.5;
    followsEnd.current = isAtEnd || (followsEnd.current && scrollTop >= lastTop.current);
    lastTop.current = scrollTop;
  };

  // This runs before the browser paints. Otherwise its own scrolling, when old lines are dropped, would look like the reader's.
  useLayoutEffect(() => {
    const element = box.current;
    if (element === null) return;
    element.querySelectorAll<HTMLElement>(".log-block").forEach((block, at) => {
      measured.set(from + at, block.offsetHeight);
    });

    // Wrapping changes the height of every line, so the old scroll position would show other lines, or none.
    if (lastMeasured.current !== measured && !followsEnd.current) {
      element.scrollTop = heightBetween(firstBlock, Math.max(firstBlock, wantedBlock.value + 1));
      lastTop.current = element.scrollTop;
    }
    lastMeasured.current = measured;

    reachedGoal.current = goal;
    const goalLine = newGoal && element.querySelector<HTMLElement>(".goal");
    if (goalLine) {
      element.scrollTop = goalLine.offsetTop - element.clientHeight / 3;
      onScroll();
      followsEnd.current = false;
    } else if (followsEnd.current && (goal === null || needle === "")) {
      element.scrollTop = element.scrollHeight;
      onScroll();
    }
  });

  const blocks = Array.from({ length: to - from }, (_, at) => from + at);
  const digits = String(log.lines.at(-1)?.number ?? endLine).length;
  return (
    <div class="log" role="region" aria-label="Lines of output" tabIndex={0} ref={box} onScroll={onScroll}>
      {endLine === 0 && <p class="muted">{log.state.value === "ended" ? "No output" : "No output yet"}</p>}
      <div
        class={wraps ? "log-lines wrapped" : "log-lines"}
        style={{ "--gutter": `${log.hasNumbers ? digits : 0}ch`, minWidth: wraps ? 0 : `${log.longest}ch` }}
      >
        <div class="log-spacer" style={{ height: `${heightBetween(firstBlock, from)}px` }} />
        {blocks.map((block) => (
          <div key={block} class="log-block">
            {linesOf(block).map((line, at) => (
              <Line
                key={at}
                log={log}
                line={line}
                isGoal={goal?.line === block * BLOCK_LINES + at}
                needle={needle}
                showsTime={showsTimes}
              />
            ))}
          </div>
        ))}
        <div class="log-spacer" style={{ height: `${heightBetween(to, endBlock)}px` }} />
      </div>
    </div>
  );
}

interface LineProps {
  log: JobLog;
  line: LogLine;
  isGoal: boolean;
  needle: string;
  showsTime: boolean;
}

function Line({ log, line, isGoal, needle, showsTime }: LineProps) {
  const { stream, level, number, attempt, time, text, style } = line;
  const pieces = piecesOf(text, style);
  const visible = pieces.map((piece) => piece.text).join("");
  let end = 0;
  const link = `${hrefOfJob(log.job)}?attempt=${attempt}&stream=${log.stream}&line=${number}`;
  return (
    <div class={`log-line ${stream} ${level ? `level-${level}` : ""} ${isGoal ? "goal" : ""}`}>
      {/* The style sheet draws the number, so that it isn't copied with the text. */}
      {number !== null && log.hasNumbers ? (
        <a class="log-number" href={link} data-number={number} aria-label={`Line ${number}`} tabIndex={-1} />
      ) : (
        <span class="log-number" />
      )}
      {showsTime && time !== undefined && (
        <time dateTime={time} title={moment(time)}>
          {instant(time)}
        </time>
      )}
      <span class="log-text">
        {stream === "stderr" && <span class="offscreen">stderr: </span>}
        {pieces.map((piece) => {
          const start = end;
          end += piece.text.length;
          return (
            <span key={start} class={piece.classes}>
              {marked(piece.text, needle, visible, start)}
            </span>
          );
        })}
      </span>
    </div>
  );
}
