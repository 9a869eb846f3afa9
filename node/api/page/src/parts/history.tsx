// Charts of the history that the nodes record.

import type { Signal } from "@preact/signals";
import type { History, Percentiles } from "../api/types";
import { brief, count, span } from "../format";
import { type Resource, useResource } from "../live/resource";
import { Empty, Loading, Panel, ErrorMessage } from "./widgets";
import { Chart, type Line } from "./chart";

/** The ranges to choose from. */
const RANGES: readonly [string, string][] = [
  ["10m", "10 min"],
  ["1h", "1 hour"],
  ["12h", "12 hours"],
  ["2d", "2 days"],
];
/** Nodes add a value every 10 s. */
const POLL_MS = 10_000;

export type HistoryResource = Resource<History>;

export function useHistory(range: string, node?: string): HistoryResource {
  const query = new URLSearchParams({ range, ...(node === undefined ? {} : { node }) });
  return useResource(`v1/history?${query}`, [], POLL_MS);
}

export function RangeChoice({ range }: { range: Signal<string> }) {
  return (
    <div class="buttons" role="group" aria-label="Chart time range">
      {RANGES.map(([value, label]) => (
        <button type="button" key={value} aria-pressed={range.value === value} onClick={() => (range.value = value)}>
          {label}
        </button>
      ))}
    </div>
  );
}

interface Charted {
  id: string;
  title: string;
  resource: HistoryResource;
  lines: (history: History) => Line[];
  /** What the chart shows, in words. */
  words: (history: History) => string;
  /** Shown in place of a chart without values. */
  empty: string;
  text: (value: number) => string;
  tick?: (value: number) => string;
}

export function HistoryPanel({ id, title, resource, lines, words, empty, text, tick }: Charted) {
  const { value, error, again } = resource;
  const history = value.value;
  if (history === null) {
    return (
      <Panel title={title} id={id}>
        {error.value === null ? <Loading what="the history" /> : <ErrorMessage what={error.value} onAgain={again} />}
      </Panel>
    );
  }
  if (history.at.length < 2)
    return (
      <Panel title={title} id={id}>
        <Empty title="No history yet">
          <p>{history.recorded_by} records a sample every 10 seconds.</p>
        </Empty>
      </Panel>
    );
  const shown = lines(history);
  if (!shown.some((line) => line.values.some((one) => one !== null)))
    return (
      <Panel title={title} id={id}>
        <Empty title={empty} />
      </Panel>
    );
  const said = words(history);
  return (
    <Panel title={title} id={id} side={<p class="figure">{said}</p>}>
      <Chart
        label={`${title}: ${said}`}
        at={history.at.map((at) => Date.parse(at) / 1_000)}
        lines={shown}
        text={text}
        {...(tick === undefined ? {} : { tick })}
      />
    </Panel>
  );
}

/** A rate as people read it. */
function perSecond(value: number): string {
  if (value >= 100) return count(Math.round(value));
  return value === 0 ? "0" : String(Number(value.toPrecision(2)));
}

/** Whole numbers on an axis: there are no half jobs. */
export function wholeTick(value: number): string {
  return Number.isInteger(value) ? count(value) : "";
}

/** Counts of each interval as a rate. */
function rates(history: History, counts: number[]): number[] {
  return counts.map((value, place) => (value * 1_000) / Math.max(1, history.interval_ms[place] ?? 1));
}

function total(counts: number[]): number {
  return counts.reduce((sum, value) => sum + value, 0);
}

function last(values: (number | null)[]): number | null {
  return values.findLast((value) => value !== null) ?? null;
}

/** How many jobs were submitted and ended. */
export function Throughput({ resource }: { resource: HistoryResource }) {
  return (
    <HistoryPanel
      id="throughput"
      title="Jobs per second"
      resource={resource}
      empty=""
      text={perSecond}
      words={(history) =>
        `${count(total(history.submitted))} submitted, ${count(total(history.succeeded))} succeeded, ${count(total(history.failed) + total(history.expired))} failed or expired`
      }
      lines={(history) => [
        { label: "submitted", colour: "--chart-calm", values: rates(history, history.submitted) },
        { label: "succeeded", colour: "--chart-ok", values: rates(history, history.succeeded) },
        {
          label: "failed or expired",
          colour: "--chart-bad",
          values: rates(
            history,
            history.failed.map((value, place) => value + (history.expired[place] ?? 0)),
          ),
        },
      ]}
    />
  );
}

/** How many jobs wait and run. */
export function Depth({ resource }: { resource: HistoryResource }) {
  return (
    <HistoryPanel
      id="depth"
      title="Queued and running jobs"
      resource={resource}
      empty=""
      text={count}
      tick={wholeTick}
      words={(history) => `${count(last(history.queued))} queued, ${count(last(history.running))} running`}
      lines={(history) => [
        { label: "queued", colour: "--chart-warn", values: history.queued },
        { label: "running", colour: "--chart-calm", values: history.running },
      ]}
    />
  );
}

interface Durations {
  id: string;
  title: string;
  resource: HistoryResource;
  of: (history: History) => Percentiles;
  empty: string;
}

/** How long jobs waited or ran. */
export function DurationChart({ id, title, resource, of, empty }: Durations) {
  return (
    <HistoryPanel
      id={id}
      title={title}
      resource={resource}
      empty={empty}
      text={span}
      tick={brief}
      words={(history) =>
        `latest: median ${span(last(of(history).p50))}, 95th percentile ${span(last(of(history).p95))}`
      }
      lines={(history) => [
        { label: "50 %", colour: "--chart-calm", values: of(history).p50 },
        { label: "95 %", colour: "--chart-warn", values: of(history).p95 },
      ]}
    />
  );
}
