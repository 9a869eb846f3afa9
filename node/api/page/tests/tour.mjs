// The views of people's work with 120 workflows: in light, in dark and on a phone. It leaves a picture of each.
import assert from "node:assert/strict";
import { ask, axe, harmless, quiet, until } from "./common.mjs";

const TEAMS = ["billing", "shop", "warehouse", "marketing"];
const SUBJECTS = ["orders", "invoices", "customers", "returns", "stock", "prices"];
const TASKS = ["import", "export", "report", "check", "archive"];
const HOUR_MS = 3_600_000;
const GUISES = { light: {}, dark: { colorScheme: "dark" }, narrow: { viewport: { width: 390, height: 844 } } };

const NAMES = TEAMS.flatMap((team) => SUBJECTS.flatMap((subject) => TASKS.map((task) => `${team}-${subject}-${task}`)));
const FAILING = [NAMES[3], NAMES[47], NAMES[101]];

/** The times are spread over the day, and none comes while the test runs. */
function lastTimeOf(number) {
  const hour = Math.floor(Date.now() / HOUR_MS) - 1 - (number % 22);
  return new Date(hour * HOUR_MS + (number % 4) * 900_000);
}

function definition(name, time) {
  const short = { run: "true" };
  const failing = {
    fetch: { run: "printf 'order,amount\\n41,7.50\\n42,n/a\\n' > orders.csv", keep: ["orders.csv"] },
    rates: short,
    load: {
      needs: ["fetch", "rates"],
      run: "{ echo 'loading orders.csv'; echo 'ValueError: line 3: n/a is no amount'; } >&2; exit 1",
    },
    report: { needs: ["load"], ...short },
  };
  return {
    workflow: name,
    description: `The daily ${name.split("-").slice(1).join(" ")}.`,
    on: { schedule: { cron: `${time.getUTCMinutes()} ${time.getUTCHours()} * * *` } },
    steps: FAILING.includes(name) ? failing : { work: short },
  };
}

async function furnish(send) {
  for (const team of TEAMS) {
    const documents = NAMES.flatMap((name, number) =>
      name.startsWith(team) ? [definition(name, lastTimeOf(number))] : [],
    );
    await send("POST", "apply", { project: team, documents });
  }
  await send("PUT", "services/gateway", {
    command: ["sh", "-c", "echo listening on port $((8000 + 80)); exec sleep 600"],
    count: 2,
    healthy_for: "0s",
  });
  await send("PUT", "schedules/clean-up", { cron: "5 */3 * * *", job: { kind: "noop", payload: {} } });

  const runs = new Map();
  for (const [number, name] of NAMES.entries()) {
    if (number > 0)
      runs.set(name, (await send("POST", `workflows/${name}:run`, { time: lastTimeOf(number).toISOString() })).id);
  }
  await until("the end of all runs", async () => (await send("GET", "runs?state=running,blocked")).runs.length === 0);
  return runs;
}

async function filters(page, node, send) {
  const rows = page.locator("tbody tr");
  const hasRows = (count) => until(`${count} workflows`, async () => (await rows.count()) === count);
  await page.goto(`${node.url}workflows`);
  await hasRows(NAMES.length);

  await page.getByLabel("Project").selectOption("shop");
  await hasRows(30);
  await page.getByRole("searchbox").fill("Returns");
  await hasRows(5);

  await page.getByRole("button", { name: "Pause shop-returns-import" }).click();
  await until("the pause", async () => (await send("GET", "workflows/shop-returns-import")).paused);
  await page.getByLabel("Status").selectOption("paused");
  await hasRows(1);
}

export async function tour(given) {
  const [node] = given.nodes;
  const send = (method, path, body) => ask(node, `/v1/${path}`, { method, body });
  const runs = await furnish(send);

  const views = [
    ["home", "", "3 failed"],
    ["alerts", "alerts", "n/a is no amount"],
    ["workflows", "workflows", "120 workflows"],
    ["new-workflow", `workflows/${NAMES[0]}`, "Step "],
    ["workflow", `workflows/${FAILING[0]}`, "Whole run"],
    ["runs", "runs", "Notes"],
    ["run", `runs/${runs.get(FAILING[0])}`, "n/a is no amount"],
    ["jobs", "jobs", "shown"],
    ["services", "services", "2 of 2 healthy"],
    ["service", "services/gateway", "on port 8080"],
  ];
  for (const [guise, options] of Object.entries(GUISES)) {
    const { context, seen } = await given.watched(options);
    const page = await context.newPage();
    for (const [name, path, said] of views) {
      await page.goto(node.url + path);
      await until(`${said} on ${name}`, async () => (await page.textContent("main")).includes(said));
      assert.ok(
        await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth),
        `${name}, ${guise}: nothing scrolls sideways`,
      );
      if (given.long || guise === "light") await axe(page, `${name}, ${guise}`);
      await page.screenshot({
        path: `${given.out}/tour-${name}-${guise}.png`,
        fullPage: ["home", "run"].includes(name),
      });
    }
    if (guise === "light") await filters(page, node, send);
    quiet(seen);
    await context.close();
  }
  harmless();
}
