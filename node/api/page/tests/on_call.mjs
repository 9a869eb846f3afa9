// From the link in an alert to the cause, the bad file and the continued run. Then the other things that a run shows.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import { tmpdir } from "node:os";
import { json } from "node:stream/consumers";
import { ask, axe, harmless, quiet, until } from "./common.mjs";

const SCRIPT = "<script>document.title = 'taken'; parent.taken = true</script>";
const PICTURE = `<svg xmlns="http://www.w3.org/2000/svg" width="90" height="40">${SCRIPT}<rect width="90" height="40"/></svg>`;
/** Its date in the zone of the workflow is not the one in UTC, or in the browser. */
const RUN_TIME = { utc: "2025-03-01T16:30:00Z", local: "2025-03-02 01:30 Asia/Tokyo" };

function payments(book) {
  const fetch = { run: "printf 'invoice;amount\\n41;7.50\\n42;12,50\\n' > payments.csv", keep: ["payments.csv"] };
  return {
    on: { schedule: { cron: "30 1 1 1 *", time_zone: "Asia/Tokyo" } },
    alert: { to: ["ops"] },
    steps: { fetch, book: { needs: ["fetch"], run: book }, report: { needs: ["book"], run: "true" } },
  };
}

async function fourClicks({ node, page, send, out, program }) {
  const messages = [];
  const receiver = createServer(async (request, response) => {
    messages.push((await json(request)).data);
    response.end();
  });
  await new Promise((done) => receiver.listen(0, "127.0.0.1", done));
  await send("PUT", "channels/ops", { type: "webhook", url: `http://127.0.0.1:${receiver.address().port}/` });
  await send("PUT", "workflows/payments", payments("echo 'payments.csv, line 3: 12,50 is no number' >&2; exit 1"));
  const run = await send("POST", "workflows/payments:run", { time: RUN_TIME.utc });
  const message = await until("the alert", () => messages[0]);

  const [alert] = (await send("GET", "alerts")).alerts;
  const listed = execFileSync(program, ["runs", "--addr", new URL(node.url).host], { encoding: "utf8" });
  for (const text of [alert.local_summary, listed]) assert.ok(text.includes(RUN_TIME.local), text);

  // The first click is the link.
  await page.goto(message.url);
  await page.locator(".log", { hasText: "line 3: 12,50 is no number" }).waitFor();
  assert.ok((await page.innerText(".job-title")).includes(RUN_TIME.local));

  await page.getByRole("button", { name: /^payments.csv/ }).click();
  await page.getByRole("row", { name: "3 42 12,50" }).waitFor();
  assert.ok(await page.evaluate(() => document.documentElement.scrollHeight <= innerHeight), "the run fits one screen");
  await axe(page, "a failed run with its bad file");
  await page.screenshot({ path: `${out}/bad-file.png` });

  await send("PUT", "workflows/payments", payments("true"));
  await page.getByRole("button", { name: "Retry", exact: true }).click();
  await page.getByRole("button", { name: "Retry run" }).click();
  await page.locator("#run-state[data-state=succeeded]").waitFor();
  assert.equal((await send("GET", `runs/${run.id}`)).steps.fetch.attempts, 1);

  await until("the end of the alert", () => messages.some((one) => one.event === "recovered"));
  receiver.close();
}

async function noFileRunsAScript({ node, page, send }) {
  const env = { PAGE: SCRIPT, PICTURE };
  const make = {
    env,
    run: 'echo "$PAGE" > report.html; echo "$PICTURE" > chart.svg',
    keep: ["report.html", "chart.svg"],
  };
  await send("PUT", "workflows/report", { steps: { make } });
  const run = await send("POST", "workflows/report:run?wait=60s", {});

  await page.goto(`${node.url}runs/${run.id}`);
  await page.getByText("peak memory").waitFor();
  await page.getByRole("button", { name: /^report.html/ }).click();
  assert.equal((await page.innerText(".preview pre")).trim(), SCRIPT);

  await page.getByRole("button", { name: /^chart.svg/ }).click();
  const picture = page.getByRole("img", { name: "Preview of chart.svg" });
  await until("the picture", () => picture.evaluate((image) => image.naturalWidth === 90));
  assert.match(await picture.getAttribute("src"), /^data:/, "in a tab of its own, it does not have the page's origin");
  assert.equal(await page.evaluate(() => window.taken), undefined);
}

async function rowsOfAFailedCheck({ node, page, send }) {
  const folder = mkdtempSync(`${tmpdir()}/relais-page-`);
  writeFileSync(`${folder}/shop.db`, "");
  await send("PUT", "connections/shop", { type: "sqlite", path: `${folder}/shop.db` });
  const sql = {
    connection: "shop",
    query: "select 9007199254740993 as id, null as price, 2 as missing",
    expect: { missing: { max: 0 } },
  };
  await send("PUT", "workflows/check", { steps: { prices: { sql } } });
  const run = await send("POST", "workflows/check:run?wait=60s", {});

  await page.goto(`${node.url}runs/${run.id}`);
  await page.getByRole("row", { name: "9007199254740993 2 null" }).waitFor();
  assert.doesNotMatch(await page.innerText("main"), /relais result/);
  await axe(page, "rows of SQL");
  rmSync(folder, { recursive: true });
}

async function runAgain({ node, page, send }) {
  const params = {
    customers: { default: "" },
    limit: { type: "integer", default: 1 },
    dry: { type: "boolean", default: true },
  };
  await send("PUT", "workflows/remind", { params, steps: { write: { run: "true" } } });
  const given = { customers: "\n12\r\n34 ", limit: 0, dry: false };
  const first = await send("POST", "workflows/remind:run?wait=60s", { params: given });

  // The search finds a run by the beginning of its id.
  await page.goto(node.url);
  await page.getByRole("combobox", { name: "Find anything" }).fill(first.id.slice(0, 23));
  await page.getByRole("option", { name: /^run remind/ }).click();

  await page.getByRole("button", { name: "Run again" }).click();
  await page.getByRole("button", { name: "Start", exact: true }).click();
  const [second] = await until("a second run", async () => {
    const { runs } = await send("GET", "runs?workflow=remind");
    return runs.length === 2 && runs;
  });
  assert.deepEqual(second.params, given);
}

export async function onCall(given) {
  const [node] = given.nodes;
  const { context, seen } = await given.watched({ timezoneId: "America/New_York" });
  const send = (method, path, body) => ask(node, `/v1/${path}`, { method, body });
  const world = { ...given, node, send, page: await context.newPage() };

  for (const part of [fourClicks, noFileRunsAScript, rowsOfAFailedCheck, runAgain]) await part(world);
  quiet(seen);
  harmless();
  await context.close();
}
