// Interprets a line of output: its visible text, its colours and its log level. Pure.

import Anser from "anser";

export type Level = "error" | "warning" | "info" | "debug";

/** A part of a line with one style. */
export interface Piece {
  text: string;
  /** CSS classes, all chosen here and never taken from the output. */
  classes: string;
}

export const LINE_CHARS_MAX = 4_000;
/** Loggers put the level near the start of a line. */
export const LEVEL_CHARS = 300;

// oxlint-disable-next-line no-control-regex
const ESCAPES = /\u001b(?:\[[0-?]*[ -/]*[@-~]|\][^\u0007\u001b]*(?:\u0007|\u001b\\)|[@-Z\\-_])/g;
const SETS_STYLE = /^.\[[\d;]*m$/;
const RESETS_STYLE = /^.\[0*m$/;
/** Limits the inherited sequences of a program that never resets its style. */
const STYLES_MAX = 8;
const COLOUR = /^ansi-(?:bright-)?(red|green|yellow|blue|magenta|cyan)$/;

const LEVELS: Record<string, Level> = {
  fatal: "error",
  critical: "error",
  panic: "error",
  severe: "error",
  error: "error",
  warning: "warning",
  warn: "warning",
  notice: "info",
  info: "info",
  debug: "debug",
  trace: "debug",
};
const NAMES = Object.keys(LEVELS).join("|");
/** `ERROR` anywhere, except in a count such as `ERROR=0`. In lower case, the word is too common for that. */
const UPPER_CASE_LEVEL = new RegExp(`\\b(${NAMES.toUpperCase()})\\b(?!=)`);
/** `level=error`, `"level": "error"`, `[error]`, and `error:` at the start or after a program's name. */
const LABELLED_LEVEL = new RegExp(`(?:level"?\\s?[=:]\\s?"?|\\[|(?:^|: )(?=\\w+(?:\\[\\w+\\])?:))(${NAMES})\\b`, "i");
const EXCEPTION = /^(?:Traceback \(|Exception in thread|[\w.]*(?:Error|Exception)(?::|$))|\b[A-Z]\w+ Error in /;

/** After a carriage return, a terminal overwrites the line. */
function lastVersion(text: string): string {
  const whole = text.replace(/\r$/, "");
  return whole.slice(whole.lastIndexOf("\r") + 1);
}

function shortened(text: string): string {
  return text.length > LINE_CHARS_MAX ? `${text.slice(0, LINE_CHARS_MAX)} …` : text;
}

/** A line as a terminal would end up showing it. */
export function shown(text: string): string {
  return shortened(lastVersion(text.replace(ESCAPES, "")));
}

/** The same, with its colours. Black, white and backgrounds are ignored, since they could hide text in one of the themes. */
export function piecesOf(line: string, inherited = ""): Piece[] {
  const text = inherited + line;
  if (!text.includes("\u001b") || text.length > LINE_CHARS_MAX || /\r./.test(text))
    return [{ text: shown(text), classes: "" }];

  const styled = lastVersion(text.replace(ESCAPES, (escape) => (SETS_STYLE.test(escape) ? escape : "")));
  return Anser.ansiToJson(styled, { use_classes: true, remove_empty: true }).map(
    ({ content, fg, fg_truecolor, decorations }) => {
      const colour = COLOUR.exec(fg ?? "")?.[1] ?? nearestColour(fg, fg_truecolor);
      const classes = [colour && `ansi-${colour}`, decorations.includes("bold") && "ansi-bold"];
      return { text: content, classes: classes.filter(Boolean).join(" ") };
    },
  );
}

/** Maps one of the 256 colours, or a true colour, to the nearest colour of the theme. Greys stay plain. */
function nearestColour(name: string | null, trueColour: string | null): string | undefined {
  const cube = Number(/^ansi-palette-(\d+)$/.exec(name ?? "")?.[1]) - 16;
  const inCube = cube >= 0 && cube < 216 ? [Math.floor(cube / 36), Math.floor(cube / 6) % 6, cube % 6] : [];
  const channels = name === "ansi-truecolor" ? (trueColour ?? "").split(",").map(Number) : inCube;

  const middle = (Math.max(...channels) + Math.min(...channels)) / 2;
  const index = channels.reduce((sum, channel, at) => sum + (channel > middle ? 1 << at : 0), 0);
  return [undefined, "red", "green", "yellow", "blue", "magenta", "cyan"][index];
}

/** Returns the escape sequences that are still in effect after a line, which the next line inherits. */
export function styleAfter(inherited: string, line: string): string {
  if (!line.includes("\u001b")) return inherited;

  const styles = (inherited + line).match(ESCAPES)?.filter((escape) => SETS_STYLE.test(escape)) ?? [];
  const lastReset = styles.findLastIndex((escape) => RESETS_STYLE.test(escape));
  return styles
    .slice(lastReset + 1)
    .slice(-STYLES_MAX)
    .join("");
}

/** The first level that a line names decides, so `INFO retrying after ERROR` is no error. */
export function levelOf(text: string): Level | null {
  const start = shown(text.slice(0, LEVEL_CHARS));
  if (EXCEPTION.test(start)) return "error";

  const matches = [UPPER_CASE_LEVEL.exec(start), LABELLED_LEVEL.exec(start)].filter((match) => match !== null);
  const first = matches.toSorted((a, b) => a.index - b.index)[0];
  return LEVELS[first?.[1]?.toLowerCase() ?? ""] ?? null;
}
