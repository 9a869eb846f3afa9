// Every view switches to another node when the node that serves it dies.
import assert from "node:assert/strict";
import { ask, isLive, until } from "./common.mjs";

const LISTS = ["", "workflows", "runs", "jobs", "schedules", "services", "alerts", "cluster", "nodes", "queues"];
const OTHERS = ["failovers", "audit", "settings", "submit", "cursors", "failures", "output", "schedules?new=true"];
/** More pages at once would starve the nodes on a small machine. */
const PAGES_PER_KILL = 8;

async function viewsOfObjects(node) {
  const send = (method, path, body) => ask(node, path, { method, body });
  await send("PUT", "/v1/workflows/report", { steps: { only: { run: "true" } } });
  await send("PUT", "/v1/services/web", { command: ["sleep", "600"], requires: { labels: { rack: "none" } } });
  const run = await send("POST", "/v1/workflows/report:run?wait=60s");
  const job = await send("POST", "/v1/jobs", { kind: "noop", payload: {} });
  return ["workflows/report", `runs/${run.id}`, `jobs/${job.id}`, "services/web", `nodes/${node.name}`];
}

async function open(given, url) {
  const { context } = await given.watched();
  const page = await context.newPage();
  const knowsNodes = page.waitForResponse(/v1\/nodes\?/, { timeout: 60_000 });
  await page.goto(url.href);
  await (await knowsNodes).finished();
  await until(`${url} to be live`, () => isLive(page));
  return { context, page };
}

export async function nodeLoss(given) {
  const views = [...LISTS, ...OTHERS, ...(await viewsOfObjects(given.nodes[0]))];

  while (views.length > 0) {
    const { dispatcher } = await until("a whole cluster", async () => {
      const all = await Promise.all(given.nodes.map((node) => ask(node, "/v1/cluster")));
      return all.every((one) => one.nodes.online === 3 && one.high_availability) && all[0];
    });
    const own = given.nodes.find((node) => node.name !== dispatcher);
    const opened = [];
    for (const view of views.splice(0, PAGES_PER_KILL))
      opened.push({ view, ...(await open(given, new URL(view, own.url))) });

    // What somebody has typed is worth more than a live view, so an edited form stays.
    const typing = opened.find(({ view }) => view === "submit");
    await typing?.page.getByLabel("Shell command").fill("echo half");

    await given.act("kill", own.name);
    for (const { view, page, context } of opened.filter((one) => one !== typing)) {
      await until(`/${view} to switch`, () => new URL(page.url()).origin !== new URL(own.url).origin);
      assert(page.url().endsWith(`/${view}`), page.url());
      await context.close();
    }
    if (typing) {
      assert.equal(await typing.page.getByLabel("Shell command").inputValue(), "echo half");
      await typing.page.getByText("Switch to another node").waitFor();
      await typing.page.getByRole("link", { name: "Workflows" }).first().click();
      await until("the switch after the form is left", () => !typing.page.url().startsWith(own.url));
      await typing.context.close();
    }
    await given.act("start", own.name);
  }
}
