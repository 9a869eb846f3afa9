import assert from "node:assert/strict";
import { join } from "node:path";
import { DatabaseSync } from "node:sqlite";
import { test } from "node:test";
import { toUrl } from "../src/cluster/settings.ts";
import { Relais, type Job } from "../src/index.ts";
import { runInline } from "../src/testing.ts";
import { charge, echo, flaky, invoice, moody } from "./apps/shop.ts";
import { linesOf, temporaryDirectory } from "./helpers.ts";

const relais = new Relais();

test("retries, postponing and failure handlers work inline", async () => {
  using jobs = runInline();
  using directory = temporaryDirectory();
  const file = join(directory.path, "failures");

  assert.deepEqual(await (await flaky.submit(2)).result(), { retries: 2, maxRetries: 2, checkpoint: { from: 2 } });
  assert.equal(await (await moody.submit("postpone")).result(), 0);
  await assert.rejects((await charge.submit({ file })).result(), /card declined/);

  assert.deepEqual(linesOf(file), ["charge: Error: card declined"]);
  assert.deepEqual(
    jobs.submitted.map((job) => job.name),
    ["flaky", "moody", "charge"],
  );
});

test("a job in a transaction waits for commit", async () => {
  using jobs = runInline();
  await echo.submit(1, { transaction: new DatabaseSync(":memory:") });
  assert.equal(jobs.submitted.length, 0);

  await jobs.commit();
  assert.deepEqual(
    jobs.submitted.map((job) => job.payload),
    [{ args: [1] }],
  );
});

test("a call's options are merged with the task's, and don't affect later calls", async () => {
  using jobs = runInline();
  const task = relais.task("merge", { retries: 2, labels: { team: "a" }, timeout: "1h30m" }, () => {});
  await task.submit(undefined, { backoff: { delay: "1.5s" }, labels: { kind: "b" }, timeout: undefined });
  await task.submit();

  assert.deepEqual(
    jobs.submitted.map(({ retry, labels, timeout }) => ({ retry, labels, timeout })),
    [
      {
        retry: { max_attempts: 3, initial_interval: "1500ms" },
        labels: { team: "a", kind: "b" },
        timeout: "5400000ms",
      },
      { retry: { max_attempts: 3 }, labels: { team: "a" }, timeout: "5400000ms" },
    ],
  );
});

test("mistakes are rejected by the type checker and at run time", async () => {
  using jobs = runInline();
  const dated = relais.task("dated", (input: { at: Date }) => input.at);
  const circular: unknown[] = [];
  circular.push(circular);

  // @ts-expect-error: a Date would arrive as a string.
  await assert.rejects(dated.submit({ at: new Date() }), /input\.at is an instance of Date/);
  // @ts-expect-error: a duration needs a unit.
  await assert.rejects(echo.submit(1, { delay: 5000 }), /with a unit/);
  // @ts-expect-error: the option is called retries.
  await assert.rejects(echo.submit(1, { attempts: 3 }), /unknown option "attempts".*retries/);
  // @ts-expect-error: the type of backoff can't be chosen.
  await assert.rejects(echo.submit(1, { backoff: { type: "fixed" } }), /factor/);
  // @ts-expect-error: the schema requires `due`.
  await assert.rejects(invoice.submit({}), /input\.due/);
  // @ts-expect-error: a key belongs to one call.
  assert.throws(() => relais.task("keyed", { key: "k" }, () => {}), /pass it to submit/);
  // @ts-expect-error: a transaction must not be undefined, or the job would bypass the outbox.
  assert.throws(() => echo.submit(1, { transaction: undefined }), /pg client/);

  await assert.rejects(echo.submit([1, NaN]), /input\[1\] is NaN/);
  await assert.rejects(echo.submit(circular), /circular/);
  await assert.rejects(flaky.submit(1, { atMostOnce: true }), /twice/);
  assert.equal(jobs.submitted.length, 0);
});

test("a result has the type that it gets in JSON", async () => {
  using _jobs = runInline();
  const job: Job<{ at: string; ids: number[] }> = await relais
    .task("row", () => ({ at: new Date(0), ids: [1] }))
    .submit();
  assert.deepEqual(await job.result(), { at: "1970-01-01T00:00:00.000Z", ids: [1] });
});

test("middleware can't turn a failure or a skipped handler into a success", async () => {
  using _jobs = runInline();
  const swallowing = new Relais().use({ run: (_, next) => next().catch(() => "fine") });
  const skipping = new Relais().use({ run: async () => "fine" });

  const failing = await swallowing.task("failing", () => Promise.reject(new Error("broken"))).submit();
  await assert.rejects(failing.result(), /broken/);
  await assert.rejects((await skipping.task("skipped", () => {}).submit()).result(), /never called next/);
});

test("an address on another machine means HTTPS", () => {
  assert.equal(toUrl("localhost"), "http://localhost:7700");
  assert.equal(toUrl("[::1]:80"), "http://[::1]");
  assert.equal(toUrl("jobs.example:80"), "https://jobs.example:80");
  assert.equal(toUrl("http://jobs.example/relais/"), "http://jobs.example/relais");
  assert.throws(() => toUrl("redis://localhost:6379"), /not a valid address/);
});
