// A list of 100,000 jobs: it is scrolled by the wheel and by leaps, and no task of the page may take longer than
// 100 ms, or more on a slow machine. That is counted in the time of the page's own thread, since others want the machine;
// what a clock on the wall says is told, too. Before that the first page of the API's list is timed, under the usual
// filters and at each node. At last, a job that is older than all of them fails, and the page must show it.
import assert from "node:assert/strict";
import { ask, isLive, quiet, text, until } from "./common.mjs";

const JOBS = 100_000;
const BATCH = 5_000;
const TASK_MS = 100;
/** On a slow machine, a task may take this many times as long as the API needs for 500 jobs in the same run. */
const TASK_PAGES = 5;
const PASSES = 3;
/** The first page under a filter takes at most this many times as long as a page of 500 jobs in the same run. */
const TIMES_MAX = 15;
/** Requests per median. */
const ASKED = 50;

async function seed(node) {
  const line = (number) => JSON.stringify({ kind: "noop", name: `row-${number}`, payload: {}, delay: "24h" });
  for (let from = 0; from < JOBS; from += BATCH) {
    const body = Array.from({ length: BATCH }, (_, place) => line(from + place)).join("\n");
    // Sent again while there is no dispatcher; under its key none becomes two.
    const headers = {
      "Content-Type": "application/x-ndjson",
      Prefer: "return=minimal",
      "Idempotency-Key": `seed-${from}`,
    };
    await until(`jobs from ${from} on`, async () => {
      const answer = await fetch(new URL("/v1/jobs:batch", node.url), { method: "POST", headers, body });
      const said = await answer.text();
      assert.ok(answer.ok || answer.status === 503, `${answer.status} ${said.slice(0, 500)}`);
      return answer.ok;
    });
  }
}

/** The median time of the first page of the list, asked for again and again on one connection. */
async function median(node, query) {
  const path = new URL(`/v1/jobs?${query}`, node.url);
  const took = [];
  for (let number = 0; number < ASKED; number += 1) {
    const began = performance.now();
    const answer = await fetch(path);
    const text = await answer.text();
    took.push(performance.now() - began);
    assert.ok(answer.ok, `${path}: ${answer.status} ${text.slice(0, 300)}`);
  }
  return took.sort((one, other) => one - other)[ASKED / 2];
}

/** Of each usual filter, at two nodes. Other tests may have the machine for a moment: the best of some medians counts. */
async function timed(given) {
  const filters = [
    "",
    "state=scheduled",
    "state=failed",
    "queue=default",
    "queue=default&state=scheduled",
    "label=team:data",
    "name=row-5",
  ];
  const slow = [];
  for (const [node, how] of [
    [given.nodes[0], ""],
    [given.nodes[0], "consistency=local"],
    [given.nodes[1], ""],
  ]) {
    const page = await median(node, ["limit=500", how].filter((part) => part !== "").join("&"));
    const most = TIMES_MAX * page;
    const said = [`500 jobs ${page.toFixed(1)}`];
    for (const filter of filters) {
      let best = Infinity;
      for (let pass = 1; pass <= PASSES && best >= most; pass += 1) {
        best = Math.min(best, await median(node, [filter, how].filter((part) => part !== "").join("&")));
      }
      said.push(`${filter || "no filter"} ${best.toFixed(1)}`);
      if (best >= most) slow.push(`${node.name}: ${said.at(-1)} ms`);
    }
    given.say(`first page of ${JOBS} jobs at ${node.name}, ${how || "default"}, median in ms: ${said.join(", ")}`);
  }
  assert.deepEqual(slow, [], `${TIMES_MAX} times as long as a page of 500 jobs, or longer`);
}

export async function list(given) {
  const node = given.nodes[0];
  await ask(node, "/v1/queues/held:pause", { method: "POST" });
  const oldest = {
    kind: "exec",
    name: "oldest",
    queue: "held",
    payload: { command: ["false"] },
    retry: { max_attempts: 1 },
  };
  await ask(node, "/v1/jobs", { method: "POST", body: oldest });
  await seed(node);
  assert.equal((await ask(node, "/v1/jobs:count")).groups.scheduled, JOBS);
  await timed(given);
  const limit = Math.max(TASK_MS, Math.round(TASK_PAGES * (await median(node, "limit=500"))));
  given.say(`a task may take ${limit} ms on this machine`);
  const { context, seen } = await given.watched();
  const page = await context.newPage();
  let best = Infinity;
  let rows = 0;
  for (let pass = 1; pass <= PASSES && best > limit; pass += 1) {
    await page.goto(new URL("/jobs?state=scheduled", node.url).href);
    await until("the list", async () => (await page.locator("[data-row]").count()) > 10);
    await until("the page to be live", () => isLive(page));
    assert.ok((await page.locator("[data-row]").count()) < 100, "only what is on the screen is in the page");
    await given.browser.startTracing(page, {
      categories: ["disabled-by-default-devtools.timeline", "toplevel", "__metadata"],
    });
    rows = await scrolled(page);
    const tasks = tasksOf(JSON.parse((await given.browser.stopTracing()).toString()).traceEvents);
    best = Math.min(best, tasks.cpu);
    given.say(
      `pass ${pass}: ${rows} rows loaded; the longest of ${tasks.count} tasks took ${tasks.cpu} ms of its thread, ${tasks.wall} ms on the wall`,
    );
  }
  assert.ok(best <= limit, `a task took ${best} ms in the best pass`);
  assert.ok(rows > 2_500, `${rows} rows were loaded`);

  await ask(node, "/v1/queues/held:resume", { method: "POST" });
  await page.goto(node.url);
  await until("the failure on the home page", async () => (await text(page, "#failures")).includes("oldest"));
  await page.goto(new URL("/jobs?search=oldest", node.url).href);
  await until("the match of the search", async () => (await page.locator("[data-row]").count()) === 1);
  quiet(seen);
  await context.close();
}

/** The longest task of the threads that run pages. */
function tasksOf(events) {
  const pages = new Set(
    events
      .filter((one) => one.name === "thread_name" && one.args?.name === "CrRendererMain")
      .map((one) => `${one.pid}.${one.tid}`),
  );
  const tasks = events.filter(
    (one) => one.name.endsWith("RunTask") && one.tdur !== undefined && pages.has(`${one.pid}.${one.tid}`),
  );
  assert.ok(tasks.length > 100, `only ${tasks.length} tasks were seen`);
  const longest = (field) => Math.round(Math.max(...tasks.map((one) => one[field])) / 1_000);
  return { count: tasks.length, cpu: longest("tdur"), wall: longest("dur") };
}

/** Turns the wheel for some seconds, then leaps to the end again and again; how many rows are there then. */
async function scrolled(page) {
  await page.mouse.move(600, 500);
  for (let turn = 0; turn < 60; turn += 1) await page.mouse.wheel(0, 900);
  for (let leap = 0; leap < 12; leap += 1) {
    const before = await page.evaluate(() => document.documentElement.scrollHeight);
    await until("more rows", async () => {
      await page.keyboard.press("End");
      return (await page.evaluate(() => document.documentElement.scrollHeight)) > before;
    });
  }
  // Counted here: at the top the list is read anew when something happened.
  const rows = await page.evaluate(() => Math.round(document.querySelector(".virtual").offsetHeight / 44));
  // A key pressed while the leap before is still under way may be lost to it; a reader presses it again.
  await until("the first row", async () => {
    await page.keyboard.press("Home");
    const there = await page.evaluate(() => [...document.querySelectorAll("[data-row]")].map((row) => row.dataset.row));
    if (there.includes("0")) return true;
    throw new Error(`at ${await page.evaluate(() => scrollY)} px, rows ${there[0]} to ${there.at(-1)}`);
  });
  return rows;
}
