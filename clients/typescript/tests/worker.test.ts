import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { after, describe, test } from "node:test";
import { startNode } from "../src/testing.ts";
import { convert, crash, forgetAwait, late, pipe, spin, wait } from "./apps/trouble.ts";
import { app, CLI, isAlive, linesOf, outcomesOf, runNode, temporaryDirectory, until } from "./helpers.ts";

const node = await startNode();
const directory = temporaryDirectory();
after(() => node.stop().finally(directory.remove));

const newFile = () => join(directory.path, randomUUID());
const firstPid = async (file: string) => Number(await until("the handler to start", () => linesOf(file)[0]));

/** Each test has its own worker and queue. */
async function start(...flags: string[]) {
  const queue = randomUUID();
  const worker = await node.startWorker(app("trouble.ts"), "--queue", queue, "--grace", "200ms", ...flags);

  async function neighbour(options = {}) {
    const file = newFile();
    const job = await wait.submit(file, { queue, ...options });
    const finish = () => (writeFileSync(`${file}.go`, ""), job.result());
    return { job, pid: await firstPid(file), finish, starts: () => linesOf(file).length };
  }
  return { queue, worker, neighbour };
}

describe("workers", { concurrency: 3 }, () => {
  test("an endlessly blocked event loop is killed, and its other jobs run again without using a retry", async () => {
    const { queue, neighbour } = await start();
    const other = await neighbour();
    const file = newFile();
    const culprit = await spin.submit(file, { queue });
    await firstPid(file);

    await culprit.cancel();
    await assert.rejects(culprit.result(), { state: "cancelled" });
    assert.notEqual(await other.finish(), other.pid);
  });

  test("the retry of a handler that ignores its signal waits for its neighbours and its subprocess", async () => {
    const { queue, neighbour } = await start();
    const other = await neighbour();
    const file = newFile();
    const culprit = await convert.submit(file, { queue, timeout: "500ms", retries: 1, backoff: { delay: "1ms" } });
    const subprocess = await firstPid(file);

    await until("a new process", async () => (await (await neighbour()).finish()) !== other.pid);
    await (await late.submit(2000, { queue })).result();
    assert.deepEqual([await outcomesOf(culprit), isAlive(subprocess)], [["running"], true]);

    assert.equal(await other.finish(), other.pid);
    await culprit.result();
    assert.deepEqual([await outcomesOf(culprit), isAlive(subprocess)], [["timed_out", "succeeded"], false]);
  });

  test("jobs that wait behind a blocking or crashing handler go back to the queue untouched", async () => {
    for (const first of [
      (queue: string) => spin.submit(newFile(), { queue }),
      (queue: string) => crash.submit(undefined, { queue }),
    ]) {
      // Both jobs are queued before the worker starts, so that it gets them together.
      const queue = randomUUID();
      await first(queue);
      const second = await late.submit(0, { queue, atMostOnce: true, timeout: "1m" });
      await node.startWorker(app("trouble.ts"), "--queue", queue);

      await until("the release", async () => (await second.info()).attempts[0]?.outcome);
      await node.startWorker(app("trouble.ts"), "--queue", queue);
      assert.equal(await second.result(), "done");
    }
  });

  test("a cancelled job ends only when the rest of its pipeline is dead, and otherwise at once", async () => {
    const { queue, neighbour } = await start("--grace", "3s");
    const cancel = async (script: string) => {
      const file = newFile();
      const job = await pipe.submit({ file, script }, { queue });
      const pid = await firstPid(file);
      await job.cancel();
      await assert.rejects(job.result(), { state: "cancelled" });
      assert(!isAlive(pid));
    };

    const other = await neighbour();
    await cancel('echo $$ > "$1"; exec sleep 600');
    assert.equal(await other.finish(), other.pid);
    await cancel(`sh -c 'echo $$ > "$0"; exec sleep 600' "$1" | cat`);
  });

  test("a handler that finishes its work within the grace period succeeds", async () => {
    const { queue } = await start("--grace", "1m");
    assert.equal(await (await late.submit(2500, { queue, timeout: "200ms" })).result(), "done");
  });

  test("a job that crashes its process fails alone", async () => {
    const { queue, neighbour } = await start();
    const other = await neighbour();
    await assert.rejects((await crash.submit(undefined, { queue })).result(), /ProcessDied.*SIGKILL/);

    await other.finish();
    assert.equal(other.starts(), 2);
  });

  test("an uncaught error fails only the job that caused it", async () => {
    const { queue, neighbour } = await start();
    const other = await neighbour();
    await assert.rejects((await forgetAwait.submit("reject", { queue })).result(), /nobody awaited this/);
    await assert.rejects((await forgetAwait.submit("throw", { queue })).result(), /SyntaxError/);
    assert.equal(await other.finish(), other.pid);
  });

  test("the shutdown timeout requeues a job, unless it runs at most once", async () => {
    process.env.STOP_FILE = newFile();
    const { worker, neighbour } = await start("--shutdown-timeout", "200ms", "--grace", "1m");
    const [repeatable, single] = [await neighbour(), await neighbour({ atMostOnce: true })];

    worker.kill("SIGTERM");
    assert.deepEqual(await once(worker, "exit"), [0, null]);
    assert.equal((await repeatable.job.info()).state, "queued");
    await assert.rejects(single.job.result(), /Interrupted/);
    assert(linesOf(process.env.STOP_FILE).includes(String(single.pid)));
  });

  test("a blocked handler dies when its frozen worker's lease ends", async () => {
    const { queue, worker } = await start("--lease", "8s");
    const file = newFile();
    await spin.submit(file, { queue });
    const pid = await firstPid(file);

    worker.kill("SIGSTOP");
    await until("the handler to die", () => !isAlive(pid));
  });

  test("a worker that can't start says why", async () => {
    const broken = `${newFile()}.mjs`;
    const attempt = async (source: string, ...flags: string[]) => {
      writeFileSync(broken, source);
      const { code, text } = await runNode([CLI, "worker", broken, ...flags]);
      return `${code} ${text}`;
    };
    const tasks = `import "${app("trouble.ts")}";`;

    assert.match(await attempt("throw new Error('no database')"), /^1 .*no database.*can't load/s);
    assert.match(await attempt(""), /^1 .*defines no tasks/);
    assert.match(await attempt(`${tasks} import "${app("trouble.ts")}?again";`), /^1 two tasks are named wait/);
    assert.match(await attempt(tasks, "--lease", "30"), /^2 .*with a unit/);
    assert.match(await attempt(tasks, "--queue", "No Such"), /^1 .*queues/);
  });
});
