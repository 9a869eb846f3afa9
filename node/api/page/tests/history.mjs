// A week of runs is backfilled, looked at and mended. Failed tasks are grouped, and output is searched.
import { ask, axe, harmless, quiet, until } from "./common.mjs";

const MARKUP = "<img src=x onerror=alert(1)>";
const FAILS_ON_THREE_DAYS = `case $RELAIS_DATE in *0[246]) echo "no rows on $RELAIS_DATE ${MARKUP}"; exit 3;; esac; `;

function definition(fault) {
  const steps = {
    fetch: { run: 'test "$RELAIS_ATTEMPT" -gt 1', retry: { max_attempts: 2, initial_interval: "10ms" } },
    count: { needs: ["fetch"], run: `${fault}echo 1 > "$RELAIS_RESULT_FILE"` },
    report: { needs: ["count"], command: ["echo", "${{ steps.count.result }} rows"] },
  };
  return { params: { region: { type: "string", default: "eu" } }, steps };
}

function toolsFor(given, page) {
  const [node] = given.nodes;
  const look = async (name, colorScheme, width) => {
    await page.emulateMedia({ colorScheme });
    await page.setViewportSize({ width, height: 860 });
    await until(`${name} to fit ${width} px`, () =>
      page.evaluate(() => document.documentElement.scrollWidth <= innerWidth),
    );
    await axe(page, `${name}, ${colorScheme}, ${width} px`);
    await page.screenshot({ path: `${given.out}/${name}-${colorScheme}-${width}.png`, fullPage: true });
  };
  return {
    node,
    page,
    open: (path) => page.goto(new URL(path, node.url).href),
    click: (name) => page.getByRole("button", { name, exact: true }).click(),
    tab: (name) => page.locator(".tabs").getByRole("link", { name }).click(),
    shows: (text) => until(text, async () => (await page.innerText("body")).includes(text)),
    has: (selector, count) =>
      until(`${count} of ${selector}`, async () => (await page.locator(selector).count()) === count),
    check: async (name) => {
      if (given.long) {
        await look(name, "dark", 1360);
        await look(name, "light", 390);
      }
      await look(name, "light", 1360);
    },
  };
}

async function backfill({ node, page, open, click, tab, shows, has, check }) {
  await ask(node, "/v1/workflows/sales", { method: "PUT", body: definition(FAILS_ON_THREE_DAYS) });
  await open("/workflows/sales?tab=backfill");
  await page.getByLabel("First date").fill("2025-03-01");
  await page.getByLabel("Last date").fill("2025-03-07");
  await page.getByLabel("Concurrent runs").fill("7");
  await check("backfill");
  await click("Preview runs…");
  await shows("Start 7 runs?");
  await click("Start backfill");
  await until(
    "the end of all runs",
    async () => (await ask(node, "/v1/runs?state=succeeded,failed")).runs.length === 7,
  );

  await open("/workflows");
  await page.getByRole("link", { name: "4 succeeded, 3 failed" }).click();
  await has(".run-grid .retried", 7);
  await page.getByRole("link", { name: "count for 2025-03-02 00:00: failed, took" }).waitFor();
  await check("grid");
  await tab("trends");
  await has(".trends li", 4);
  await check("trends");
  await tab("calendar");
  await has(".month .bad", 3);
  await check("calendar");
}

async function markAStep({ page, click, shows, check }) {
  await page.getByRole("link", { name: "2 Mar 2025: 1 failed" }).click();
  await click("Zoom in");
  await shows("125%");

  await click("Mark as done…");
  await shows("report would receive null as the result of count");
  await click("Mark as done and resume");
  await shows("Add a note");
  await page.getByLabel("Note").fill(MARKUP);
  await page.getByLabel("Result of count").fill("412");
  await check("mark");
  await click("Mark as done and resume");

  await page.locator("#run-state[data-state=succeeded]").getByText("1 step marked as done").waitFor();
  await shows(`: ${MARKUP}`);
  await check("marked");
  await click("timeline");
  await click("report: succeeded");
  await shows("412 rows");
}

async function continueTheOthers({ node, page, open, click, tab, shows, has, check }) {
  await ask(node, "/v1/workflows/sales", { method: "PUT", body: definition("") });
  await open("/workflows/sales?tab=source");
  await page.getByLabel("Version").selectOption({ index: 1 });
  await shows("no rows on $RELAIS_DATE");
  await check("source");

  await tab("runs");
  await shows("count marked as done");
  await check("runs");
  // In the zone of this browser, each run is for the evening before. The page keeps to the zone of the workflow.
  await page.getByLabel("To", { exact: true }).fill("2025-03-04");
  await shows("2025-03-04 00:00 UTC");
  await has(".runs tbody tr", 4);
  await click("Retry all failed…");
  await shows("1 of 1 run will be retried");
  await check("continue-many");
  await click("Retry runs");
  await shows("Retrying 1 run");

  await open("/runs?state=failed");
  await page.getByLabel("Select the run").check();
  await click("Retry 1 selected…");
  await click("Retry runs");
  await until("seven successes", async () => (await ask(node, "/v1/runs?state=succeeded")).runs.length === 7);
}

/** Retention looks only once a minute, so this answer stands in for it. */
async function summary({ node, page, open, shows, has, check }) {
  const [run] = (await ask(node, "/v1/runs")).runs;
  await page.route(`**/v1/runs/${run.id}*`, (route) =>
    route.fulfill({ status: 404, json: { code: "only_summary", detail: "the run was deleted" } }),
  );
  await open(`/runs/${run.id}`);
  await shows("Run summary");
  await has(".summary tbody tr", 3);
  await check("summary");
}

async function failures({ node, page, open, click, shows, has, check }) {
  for (const [order, message] of [
    [7, "order 7 is empty"],
    [81, "order 81 is empty"],
    [902, MARKUP],
  ]) {
    await ask(node, "/v1/jobs", {
      method: "POST",
      body: {
        kind: "external",
        name: "bill",
        requires: { task: "bill" },
        payload: { args: [order], kwargs: { copy: true } },
      },
    });
    const [lease] = await ask(node, "/v1/leases", { method: "POST", body: { tasks: ["bill"] } });
    await ask(node, `/v1/leases/${lease.lease_id}:fail`, { method: "POST", body: { error: { message } } });
  }

  await open("/jobs?task=bill");
  await has(".virtual-row", 3);
  await page.locator(".virtual-row", { hasText: "(81, copy=true)" }).getByRole("link").click();
  await shows("bill(81, copy=true)");
  await page.goBack();
  await page.getByRole("link", { name: "Grouped failures" }).click();
  await shows(MARKUP);
  await check("failures");
  await click("Retry 2…");
  await click("Retry 2 jobs");
  await has(".failure-groups > li", 1);
}

async function output({ page, open, click, shows, has, check }) {
  await open("/output?workflow=sales");
  await page.getByLabel("Text to find").fill("NO ROWS");
  await click("Search");
  await has(".matches mark", 3);
  await shows(`2025-03-04 ${MARKUP}`);
  await check("output");
  await page.getByLabel("Match case").check();
  await shows("0 lines found");
}

export async function history(given) {
  const { context, seen } = await given.watched({ timezoneId: "America/New_York" });
  const tools = toolsFor(given, await context.newPage());
  for (const part of [backfill, markAStep, continueTheOthers, summary, failures, output]) await part(tools);
  quiet(seen);
  harmless();
  await context.close();
}
