// The live output of a job. A pause closes the stream, and the stream later resumes at the same place.
// Of very long output only the newest lines are kept; a download has all of it.

import { signal } from "@preact/signals";
import { RequestError, send, errorText } from "../api/client";
import { follow } from "../api/stream";
import type { LogGap, LogOutput } from "../api/types";
import { bytes } from "../format";
import { LEVEL_CHARS, type Level, LINE_CHARS_MAX, levelOf, styleAfter } from "./log_text";

export type LogStream = "merged" | "stdout" | "stderr";
export type LogState = "following" | "paused" | "ended" | "broken";

export interface LogLine {
  stream: "stdout" | "stderr" | "note";
  text: string;
  /** The escape sequences that earlier lines of the stream left in effect. */
  style?: string;
  level: Level | null;
  attempt: number;
  /** Its number within the attempt. Notes have none. */
  number: number | null;
  /** When the node received its first character. */
  time?: string | undefined;
}

const LINES_MAX = 100_000;
/** Bytes of the output's end that a log begins with. */
const TAIL = 8 << 20;
const RETRY_MS = 1_000;
const SILENCE_MS = 40_000;

/** The text of an event. A character may be split between two events, so each stream needs its own decoder. */
export function textOf(event: LogOutput, decoder: TextDecoder): string {
  if (event.text !== undefined) return event.text;
  const coded = Uint8Array.from(atob(event.base64 ?? ""), (char) => char.charCodeAt(0));
  return decoder.decode(coded, { stream: true });
}

export class JobLog {
  readonly lines: LogLine[] = [];
  readonly state = signal<LogState>("following");
  readonly error = signal("");
  /** Grows with each change. */
  readonly turn = signal(0);
  /** Lines that are no longer kept. */
  dropped = 0;
  longest = 0;
  /** The length of the output in bytes, and how many of them are no longer stored. */
  readonly length = signal(0);
  readonly missing = signal(0);
  private readonly decoders = { stdout: new TextDecoder(), stderr: new TextDecoder() };
  private reason = "";
  private open: Record<"stdout" | "stderr", LogLine | null> = { stdout: null, stderr: null };
  private styles = { stdout: "", stderr: "" };
  /** The last attempt that had output. */
  attemptShown = 0;
  private linesOfAttempt = 0;
  private last: string | null = null;
  private stop: AbortController | null = null;
  private drawing = false;

  constructor(
    readonly job: string,
    readonly attempt: number | null,
    readonly stream: LogStream,
  ) {}

  path(followed: boolean): string {
    const query = new URLSearchParams({ stream: this.stream });
    if (this.attempt !== null) query.set("attempt", String(this.attempt));
    if (followed) {
      query.set("follow", "true");
      query.set("tail", String(TAIL));
      query.set("timestamps", "true");
    }
    return `v1/jobs/${encodeURIComponent(this.job)}/logs?${query}`;
  }

  /** Whether the log begins after the beginning of the output. */
  get isCut(): boolean {
    return this.dropped > 0 || this.length.value > TAIL;
  }

  /** Without the beginning of the output, the real line numbers are unknown. */
  get hasNumbers(): boolean {
    return this.length.value <= TAIL;
  }

  start(): void {
    this.stop?.abort();
    this.stop = new AbortController();
    this.state.value = "following";
    void this.measure(this.stop.signal);
    void this.keep(this.stop.signal);
  }

  pause(): void {
    this.stop?.abort();
    // What has arrived is drawn now, so that nothing moves after the pause.
    this.turn.value += 1;
    this.state.value = "paused";
  }

  end(): void {
    this.stop?.abort();
  }

  private async measure(stop: AbortSignal): Promise<void> {
    try {
      const response = await send(this.path(false), { signal: stop });
      const size = (name: string): number => Number(response.headers.get(name) ?? 0);
      this.length.value = size("Relais-Output-Total");
      this.missing.value = size("Relais-Output-Dropped");
      await response.body?.cancel();
    } catch {
      // The request for the stream reports the error.
    }
  }

  private async keep(stop: AbortSignal): Promise<void> {
    while (!stop.aborted) {
      let over = false;
      try {
        await follow(this.path(true), {
          last: this.last,
          silence: SILENCE_MS,
          signal: stop,
          onOpen: () => (this.error.value = ""),
          onFrame: (frame) => {
            if (frame.id !== null) this.last = frame.id;
            if (frame.event === "output") this.take(JSON.parse(frame.data) as LogOutput);
            else if (frame.event === "gap") this.skip(JSON.parse(frame.data) as LogGap);
            else if (frame.event === "missing") this.lose((JSON.parse(frame.data) as { reason: string }).reason);
            else if (frame.event === "end") over = true;
          },
        });
      } catch (error) {
        if (stop.aborted) return;
        this.error.value = errorText(error);
        // What was refused will be refused again.
        if (error instanceof RequestError && error.status >= 400 && error.status < 500) {
          this.state.value = "broken";
          return;
        }
      }
      if (stop.aborted) return;
      if (over) {
        await this.measure(stop);
        this.state.value = "ended";
        this.drawn();
        return;
      }
      await new Promise((done) => setTimeout(done, RETRY_MS));
    }
  }

  private take(event: LogOutput): void {
    if (event.attempt !== this.attemptShown) {
      if (this.attemptShown > 0) this.note(`attempt ${event.attempt}`);
      this.attemptShown = event.attempt;
      this.linesOfAttempt = 0;
      this.open = { stdout: null, stderr: null };
      this.styles = { stdout: "", stderr: "" };
    }
    const pieces = textOf(event, this.decoders[event.stream]).split("\n");
    pieces.forEach((piece, place) => {
      const ends = place < pieces.length - 1;
      const line = this.open[event.stream];
      if (line !== null) {
        const lengthBefore = line.text.length;
        if (lengthBefore < LINE_CHARS_MAX * 4) line.text += piece;
        if (lengthBefore < LEVEL_CHARS) line.level = levelOf(line.text);
        this.measured(line);
      } else if (ends || piece !== "") {
        this.linesOfAttempt += 1;
        const { stream, attempt, time } = event;
        const number = this.linesOfAttempt;
        const style = this.styles[stream];
        this.open[stream] = this.push({ stream, attempt, time, number, style, text: piece, level: levelOf(piece) });
      }
      if (!ends) return;
      this.styles[event.stream] = styleAfter(this.styles[event.stream], this.open[event.stream]?.text ?? "");
      this.open[event.stream] = null;
    });
    this.drawn();
  }

  private skip(gap: LogGap): void {
    this.open[gap.stream] = null;
    this.note(
      `${bytes(gap.bytes)} of ${gap.stream} omitted (only the beginning and the end of long output are stored)`,
    );
  }

  /** There is one event for each stream, but one note is enough. */
  private lose(reason: string): void {
    if (reason !== this.reason) this.note(reason.replaceAll("`", ""));
    this.reason = reason;
  }

  private note(text: string): void {
    this.push({ stream: "note", text, level: null, attempt: this.attemptShown, number: null });
    this.drawn();
  }

  private push(line: LogLine): LogLine {
    this.lines.push(line);
    this.measured(line);
    if (this.lines.length > LINES_MAX + 1_000) {
      this.lines.splice(0, 1_000);
      this.dropped += 1_000;
    }
    return line;
  }

  private measured(line: LogLine): void {
    this.longest = Math.min(LINE_CHARS_MAX, Math.max(this.longest, line.text.length));
  }

  private drawn(): void {
    if (this.drawing) return;
    this.drawing = true;
    requestAnimationFrame(() => {
      this.drawing = false;
      this.turn.value += 1;
    });
  }
}
