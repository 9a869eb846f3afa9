import assert from "node:assert/strict";
import { join } from "node:path";
import { after, describe, test } from "node:test";
import { JobFailedError, Relais, RequestError } from "../src/index.ts";
import { startNode } from "../src/testing.ts";
import * as shop from "./apps/shop.ts";
import { exporter, traced } from "./apps/traced.ts";
import { app, CLI, linesOf, outcomesOf, runNode, temporaryDirectory, until } from "./helpers.ts";

const node = await startNode();
const directory = temporaryDirectory();
after(() => node.stop().finally(directory.remove));
await node.startWorker(app("shop.ts"), "--concurrency", "50");

const resultOf = async <T>(job: Promise<{ result(): Promise<T> }>) => (await job).result();

describe("tasks on a real node", { concurrency: true }, () => {
  test("simultaneous calls get their own results, and a rejected call doesn't affect the others", async () => {
    const numbers = Array.from({ length: 300 }, (_, number) => number);
    const results = Promise.all(numbers.map((number) => resultOf(shop.echo.submit({ number }))));

    await assert.rejects(shop.echo.submit(1, { priority: 500 }), { status: 400, message: /priority/ });
    await assert.rejects(shop.echo.submit("😀".slice(0, 1)), /cut inside an emoji/);
    assert.deepEqual(
      await results,
      numbers.map((number) => ({ number })),
    );
  });

  test("each job has only its own output", async () => {
    const jobs = await Promise.all(["a", "b"].map((name) => shop.chatter.submit(name)));
    for (const job of jobs) assert.equal(await job.result(), null);

    const outputs = await Promise.all(jobs.map((job) => job.output()));
    assert.deepEqual(outputs, ["a begins\na ends é😀\n", "b begins\nb ends é😀\n"]);
  });

  test("output that needs several reports arrives whole", async () => {
    const job = await shop.flood.submit(8000);
    await job.result();
    const numbers = (await job.output())
      .trimEnd()
      .split("\n")
      .map((line) => parseInt(line));
    assert.deepEqual(numbers, [...Array(8000).keys()]);
  });

  test("a retry sees the checkpoint, and the last failure has a stack trace", async () => {
    assert.deepEqual(await resultOf(shop.flaky.submit(2)), { retries: 2, maxRetries: 2, checkpoint: { from: 2 } });

    const failure = { name: "JobFailedError", message: /RangeError: failure 3/, output: /apps\/shop\.ts/ };
    await assert.rejects(resultOf(shop.flaky.submit(3)), failure);
  });

  test("Postpone uses no retry, Retry sets the delay, and Fail is final", async () => {
    assert.equal(await resultOf(shop.moody.submit("postpone", { share: 7 })), 0);

    const retried = await shop.moody.submit("retry");
    await until("the retry", async () => (await retried.info()).state === "retrying");
    await assert.rejects(retried.result({ timeout: "10ms" }), { name: "TimeoutError", message: /still retrying/ });
    await retried.reschedule({ delay: "0s" });
    assert.equal(await retried.result(), 1);

    const failed = await shop.moody.submit("final");
    await assert.rejects(failed.result(), /no such customer/);
    assert.deepEqual(await outcomesOf(failed), ["failed"]);
  });

  test("a result that JSON can't hold fails the job without a retry", async () => {
    assert.deepEqual(await resultOf(shop.oddResult.submit("date")), { at: "1970-01-01T00:00:00.000Z" });
    assert.equal(typeof (await resultOf(shop.oddResult.submit("cut"))), "string");

    for (const [kind, message] of [
      ["map", /instance of Map/],
      ["large", /64 KiB/],
    ] as const) {
      const job = await shop.oddResult.submit(kind);
      await assert.rejects(job.result(), message);
      assert.deepEqual(await outcomesOf(job), ["failed"]);
    }
  });

  test("a schema parses the input, and a call that it rejects waits for another worker", async () => {
    assert.deepEqual(await resultOf(shop.invoice.submit({ due: new Date(0) })), { year: 1970, lines: 1 });
    await assert.rejects(shop.invoice.submit({ due: "soon" }), /input\.due/);

    const unfit = await shop.relais.remote<string>("invoice").submit("from newer code");
    await until("the refusal", async () => (await unfit.output()).includes("waiting for another worker"));
    await until("the release", async () => (await unfit.info()).state === "queued");
  });

  test("a 64-bit integer from another language isn't rounded", async () => {
    const payload = { kwargs: { id: JSON.rawJSON("9007199254740993") } };
    const job = shop.relais.submit({ kind: "external", requires: { task: "describe" }, payload });
    assert.equal(await resultOf(job), "bigint 9007199254740993");
    assert.equal(await resultOf(shop.describeInput.submit({ id: 2 ** 60 })), `number ${2 ** 60}`);
  });

  test("idempotency, unique and debounce keys", async () => {
    const first = await shop.echo.submit(1, { key: "once" });
    assert.equal((await shop.echo.submit(1, { key: "once" })).id, first.id);
    await assert.rejects(shop.echo.submit(2, { key: "once" }), RequestError);

    const reminder = await shop.echo.submit("later", { unique: "cart-7", runAt: new Date(Date.now() + 3_600_000) });
    const found = await shop.echo.find("cart-7");
    assert.equal(found?.id, reminder.id);
    await found.cancel();
    await found.cancel();
    assert.equal(await shop.echo.find("cart-7"), undefined);

    const replaced = await shop.echo.submit("old", { debounce: { key: "index", delay: "1h" } });
    await shop.echo.submit("new", { debounce: { key: "index", delay: "1h" } });
    await assert.rejects(replaced.result(), { state: "cancelled" });
  });

  test("the failure handler runs once, with the failed job's input", async () => {
    const file = join(directory.path, "failures");
    await assert.rejects(resultOf(shop.charge.submit({ file })), JobFailedError);
    await until("the handler", () => linesOf(file).length);
    assert.deepEqual(linesOf(file), ["charge: Error: card declined"]);
  });

  test("progress is visible, and a wait can be abandoned", async () => {
    const job = await shop.slow.submit();
    await until("the progress", async () => (await job.info()).progress === "half");
    await assert.rejects(job.result({ signal: AbortSignal.timeout(10) }), { name: "TimeoutError" });

    await job.cancel();
    await assert.rejects(job.result(), { state: "cancelled" });
  });

  test("a handler that returns early because of its signal doesn't succeed", async () => {
    const job = await shop.impatient.submit(undefined, { timeout: Temporal.Duration.from({ milliseconds: 300 }) });
    await assert.rejects(job.result(), JobFailedError);
    assert.equal((await job.info()).error?.type, "timeout");
  });

  test("secrets reach the handler and are masked in its output", async () => {
    const set = { method: "PUT", body: '{"value": "correct horse"}', headers: { "Content-Type": "application/json" } };
    assert((await fetch(`http://${node.addr}/v1/secrets/smtp`, set)).ok);

    const job = await shop.useSecret.submit();
    assert.equal(await job.result(), 13);
    assert.match(await job.output(), /^logging in with (?!correct)/);
  });

  test("a worker takes no jobs from another namespace", async () => {
    const staging = await new Relais({ namespace: "staging" }).remote<number>("echo").submit(1);
    await resultOf(shop.echo.submit(2));
    assert.equal((await staging.info()).state, "queued");
  });

  test("apply stores schedules for each namespace, and deletes undeclared ones", async () => {
    const apply = (file: string, env = {}) => runNode([CLI, "apply", app(file), "--project", "shop"], env);
    assert.deepEqual(await apply("shop.ts"), { code: 0, text: "create report\n" });
    assert.equal((await apply("shop.ts", { RELAIS_NAMESPACE: "staging" })).text, "create report-staging\n");

    const id = (await node.run("schedules", "trigger", "report", "-o", "quiet")).trim();
    assert.equal(await shop.relais.job(id).result(), "fr");

    assert.equal((await apply("trouble.ts")).text, "delete report\n");
    assert.equal((await node.run("schedules", "list", "-o", "quiet")).trim(), "report-staging");
  });

  test("an attempt joins its submission's trace, and a new trace doesn't break an idempotency key", async () => {
    await node.startWorker(app("traced.ts"));
    const job = await traced.submit(1, { key: "traced" });
    const parent = exporter.getFinishedSpans()[0]!.spanContext().spanId;

    assert.deepEqual(await job.result(), { name: "run traced", parent, errorType: "RangeError" });
    assert.equal((await traced.submit(1, { key: "traced" })).id, job.id);
    await assert.rejects(traced.submit(2, { key: "traced" }), RequestError);
  });
});
