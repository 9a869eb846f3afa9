// Two hundred schedules: the sick ones come first, in light, in dark and on a phone.
import assert from "node:assert/strict";
import { ask, axe, harmless, quiet, until } from "./common.mjs";

const COUNT = 200;
const MARKUP = "<img src=x onerror=alert(1)>";

async function prepare(node) {
  const put = (name, body) => ask(node, `/v1/schedules/${name}`, { method: "PUT", body });
  const noop = (payload) => ({ kind: "noop", payload });
  const sick = {
    "send-bills": { every: "1s", job: { kind: "exec", payload: { command: ["false", MARKUP] } } },
    "sync-warehouse": { every: "1s", overlap: "forbid", job: noop({ sleep: "1h" }) },
    "train-model": {
      every: "1s",
      alert: { to: [], late: "2s" },
      job: { ...noop({}), requires: { labels: { gpu: "yes" } } },
    },
  };
  for (const [name, body] of Object.entries(sick)) await put(name, body);
  const daily = (number) => ({
    cron: `${number % 60} ${number % 24} 1 1 *`,
    time_zone: "Europe/Paris",
    job: noop({ sleep: `${number % 7}0ms` }),
  });
  const names = Array.from({ length: COUNT - 4 }, (_, number) => `export-${String(number).padStart(3, "0")}`);
  // One at a time: a node closes a connection that stays silent for 5 s, and a busy client is late on some of 200.
  for (const [number, name] of names.entries()) await put(name, daily(number));
  await put("check-health", { every: "1s", job: noop({ sleep: "20ms" }) });
  for (const name of names.slice(0, 12))
    await Promise.all([1, 2, 3].map(() => ask(node, `/v1/schedules/${name}:trigger`, { method: "POST" })));
  await until("two sick schedules, each with some runs", async () => {
    const { schedules } = await ask(node, "/v1/schedules?needs_attention=true");
    return (
      schedules.map((one) => one.status).join() === "failing,late" && schedules.every((one) => one.runs.length >= 6)
    );
  });
}

export async function schedules(given) {
  const [node] = given.nodes;
  await prepare(node);
  const looks = { light: {}, dark: { colorScheme: "dark" }, narrow: { viewport: { width: 390, height: 844 } } };
  for (const [look, options] of Object.entries(looks)) {
    const { context, seen } = await given.watched(options);
    const page = await context.newPage();
    await page.goto(new URL("/schedules", node.url).href);
    const rows = page.locator("table.schedules tbody tr");
    await until("a row for each", async () => (await rows.count()) === COUNT);
    assert.match(await rows.first().innerText(), /send-bills[^]*failing/);
    assert.match(await rows.first().locator(".strip").getAttribute("aria-label"), /\d+ failed/);
    assert.ok(
      await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth),
      `${look}: nothing scrolls sideways`,
    );
    await page.screenshot({ path: `${given.out}/200-schedules-${look}.png` });
    await page.getByLabel("Search schedules").fill("s");
    await page.getByRole("button", { name: "send-bills", exact: true }).click();
    await until("its history", async () => (await page.locator(".schedule-history li").count()) >= 6);
    assert.ok((await page.innerText(".schedule-details")).includes(MARKUP));
    await axe(page, `an open schedule, ${look}`);
    await page.screenshot({ path: `${given.out}/open-schedule-${look}.png` });
    await rows.first().locator(".strip").click();
    await until(
      "its jobs",
      async () => (await page.getByLabel("Schedule", { exact: true }).inputValue()) === "send-bills",
    );
    quiet(seen);
    await context.close();
  }
  harmless();
}
