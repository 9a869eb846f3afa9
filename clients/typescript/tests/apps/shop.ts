import { appendFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { z } from "zod";
import { Fail, Postpone, Relais, Retry, type Failure } from "../../src/index.ts";

export const relais = new Relais({ retryFor: "2m" });

export const echo = relais.task("echo", (input: unknown) => input);

export const repeat = relais.task("repeat", (count: number) => "x".repeat(count));

export const describeInput = relais.task("describe", (input: { id: unknown }) => `${typeof input.id} ${input.id}`);

export const chatter = relais.task("chatter", async (name: string) => {
  console.log(`${name} begins`);
  await sleep(50);
  console.error(`${name} ends é😀`);
});

export const flood = relais.task("flood", (lines: number) => {
  for (let line = 0; line < lines; line++) console.log(`${line} ${"é".repeat(40)}`);
});

export const flaky = relais.task("flaky", { retries: 2, backoff: { delay: "10ms" } }, (failures: number, context) => {
  const { retries, maxRetries, checkpoint, saveCheckpoint } = context;
  saveCheckpoint({ from: retries + 1 });
  if (retries < failures) throw new RangeError(`failure ${retries + 1}`);
  return { retries, maxRetries, checkpoint };
});

export const moody = relais.task("moody", { retries: 1 }, (mood: string, { checkpoint, saveCheckpoint, retries }) => {
  if (mood === "final") throw new Fail("no such customer");
  if (checkpoint) return retries;
  saveCheckpoint("tried");
  throw mood === "postpone" ? new Postpone("50ms", { pauseShare: true }) : new Retry("1h");
});

export const oddResult = relais.task("odd-result", { retries: 3 }, (kind: "date" | "map" | "large" | "cut") => {
  return { date: { at: new Date(0) }, map: new Map([[1, 2]]), large: "x".repeat(70_000), cut: "😀".slice(0, 1) }[kind];
});

export const invoice = relais.task(
  "invoice",
  { schema: z.object({ due: z.coerce.date<Date | string>(), lines: z.number().default(1) }) },
  ({ due, lines }) => ({ year: due.getUTCFullYear(), lines }),
);

export const giveUp = relais.task("give-up", ({ input, task, error }: Failure<{ file: string }>) => {
  appendFileSync(input.file, `${task}: ${error}\n`);
});

export const charge = relais.task("charge", { retries: 1, onFailure: giveUp }, (_order: { file: string }) => {
  throw new Error("card declined");
});

export const useSecret = relais.task("use-secret", { secrets: { PASSWORD: "smtp" } }, (_: void, { secrets }) => {
  console.log(`logging in with ${secrets.PASSWORD}`);
  return secrets.PASSWORD!.length;
});

export const report = relais.task(
  "report",
  { queue: "reports", schedule: [{ cron: "0 7 1 1 *", timeZone: "Europe/Paris", input: "fr" }] },
  (country: string) => country,
);

export const slow = relais.task("slow", async (_: void, { progress, signal }) => {
  progress("half");
  await sleep(600_000, undefined, { signal });
});

export const impatient = relais.task("impatient", async (_: void, { signal }) => {
  while (!signal.aborted) await sleep(10);
  return "partial";
});
