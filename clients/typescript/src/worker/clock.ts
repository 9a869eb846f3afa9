const origin = Number(process.hrtime.bigint()) / 1e6 - performance.now();

/** The machine's monotonic clock in milliseconds. Unlike `performance.now()`, it is the same in all processes. */
export function now(): number {
  return origin + performance.now();
}
