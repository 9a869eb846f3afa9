// The axis of a timeline on which the times without any work are cut short. Pure.

export type Span = [from: number, to: number];

/** The width of one pause, and of all together, as a share of the time with work. */
const PAUSE_SHARE = 0.03;
const PAUSES_SHARE = 0.2;

export interface TimeScale {
  /** The place of a time, from 0 to 1. */
  at: (time: number) => number;
  /** The pauses that are drawn shorter than they were. */
  cuts: Span[];
}

export function timeScale([begin, end]: Span, work: Span[]): TimeScale {
  const pauses: Span[] = [];
  let reached = begin;
  for (const [from, to] of work.toSorted((a, b) => a[0] - b[0])) {
    if (from > reached) pauses.push([reached, from]);
    reached = Math.max(reached, to);
  }
  if (end > reached) pauses.push([reached, end]);

  const busy = pauses.reduce((rest, [from, to]) => rest - (to - from), end - begin);
  const width = Math.max(1, busy) * Math.min(PAUSE_SHARE, PAUSES_SHARE / pauses.length);
  const cuts = pauses.filter(([from, to]) => to - from > width);

  const shareOf = (time: number, [from, to]: Span) => Math.min(1, Math.max(0, (time - from) / (to - from)));
  const length = (time: number) =>
    cuts.reduce((sum, cut) => sum - shareOf(time, cut) * (cut[1] - cut[0] - width), time - begin);
  const whole = length(end) || 1;
  return { at: (time) => length(time) / whole, cuts };
}
