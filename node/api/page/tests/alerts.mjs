// The table of alerts, in which they are dismissed and silenced for everybody.
import assert from "node:assert/strict";
import { ask, axe, harmless, quiet, until } from "./common.mjs";

const RECEIPTS = 7;

export async function alerts(given) {
  const [node] = given.nodes;
  const send = (method, path, body) => ask(node, `/v1/${path}`, { method, body });
  await send("PUT", "channels/ops", { type: "webhook", url: `${node.url}livez` });
  await send("PUT", "workflows/taxes", { params: { land: {} }, steps: { file: { run: "exit 3" } } });
  await send("POST", "workflows/taxes:run", { params: { land: "<img src=x onerror=alert(1)>" } });
  const receipt = (_, number) => ({
    kind: "noop",
    payload: { fail_times: 9 },
    queue: "shop",
    name: `receipt-${number}`,
    alert: { to: ["ops"] },
  });
  await send("POST", "jobs:batch", Array.from({ length: RECEIPTS }, receipt));
  await until("all alerts", async () => (await ask(node, "/v1/alerts")).total === RECEIPTS + 1);

  const { context, seen } = await given.watched();
  const page = await context.newPage();
  const click = (name) => page.getByRole("button", { name }).first().click();
  const confirm = async (verb, note) => {
    await page.getByLabel("Note").fill(note);
    await page.getByRole("dialog").getByRole("button", { name: verb }).click();
  };
  const taxes = page.locator("table.alerts tbody", { hasText: "taxes" });
  await page.goto(node.url);
  await page.getByRole("link", { name: "View 8 alerts" }).click();
  await click("Show 2 more");
  await page.getByRole("link", { name: "Job receipt-0" }).waitFor();
  assert.doesNotMatch(
    await page.innerText("table.alerts"),
    /`|\dT\d\d:|[\da-f]{8}-[\da-f]{4}-/,
    "no backticks, times in RFC 3339 or whole ids",
  );
  assert.match(await taxes.innerText(), /land=<img/);

  await click("Silence queue shop");
  await confirm("Silence", "new printer");
  await page.locator(".attention li", { hasText: "new printer" }).waitFor();
  await axe(page, "alerts");
  await page.screenshot({ path: `${given.out}/alerts.png` });
  await page.setViewportSize({ width: 390, height: 844 });
  await until("nothing to scroll sideways", () =>
    page.evaluate(() => document.documentElement.scrollWidth <= innerWidth),
  );
  await click("End silence");
  await until("no silence", async () => (await ask(node, "/v1/silences")).silences.length === 0);

  await click("Dismiss: workflow taxes");
  await confirm("Dismiss", "filed on paper");
  await until("no row of the workflow", async () => (await taxes.count()) === 0);
  assert.equal((await ask(node, "/v1/alerts?dismissed=true")).alerts[0].note, "filed on paper");

  await click("Dismiss all for queue shop");
  await confirm("Dismiss", "printed again");
  await page.getByText("No open alerts").waitFor();
  quiet(seen);
  await context.close();
  harmless();
}
