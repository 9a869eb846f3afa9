// Figures about the durations of many runs. Pure.

/** A change is told from so many durations on. */
const SAMPLES_MIN = 12;

export function median(values: number[]): number | null {
  return values.toSorted((a, b) => a - b)[values.length >> 1] ?? null;
}

/** How much longer the last quarter of the durations is than the first quarter: 0.5 is half as long again. */
export function growth(values: number[]): number | null {
  if (values.length < SAMPLES_MIN) return null;
  const quarter = values.length >> 2;
  const before = median(values.slice(0, quarter));
  return before ? (median(values.slice(-quarter)) ?? 0) / before - 1 : null;
}

/** A duration in five characters at most. */
export function tiny(ms: number): string {
  const units: [number, string][] = [
    [86_400_000, "d"],
    [3_600_000, "h"],
    [60_000, "m"],
  ];
  if (ms < 100) return `${ms}ms`;
  const [size, unit] = units.find(([one]) => ms >= one) ?? [1_000, "s"];
  return (ms / size).toFixed(ms < 10 * size ? 1 : 0) + unit;
}
