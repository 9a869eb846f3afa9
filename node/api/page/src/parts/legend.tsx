// The key to the symbols in a chart.

import type { ComponentChildren } from "preact";

/** Each symbol is drawn in a box of 16 by 16, with the same classes as in the chart. */
export type LegendEntry = [symbol: ComponentChildren, meaning: string];

export function Legend({ entries, symbolClass }: { entries: LegendEntry[]; symbolClass?: string }) {
  return (
    <ul class="legend" aria-label="Legend">
      {entries.map(([symbol, meaning]) => (
        <li key={meaning}>
          <svg class={symbolClass} viewBox="0 0 16 16" aria-hidden="true">
            {symbol}
          </svg>
          {meaning}
        </li>
      ))}
    </ul>
  );
}
