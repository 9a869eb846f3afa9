// A new cluster is set up in the browser alone: a secret, a connection and a channel. Then a workflow is read, started for a past
// date and approved.
import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import { ask, axe, harmless, quiet } from "./common.mjs";

const WORKFLOW = {
  on: { schedule: { cron: "0 3 1 1 *", time_zone: "Asia/Kolkata" } },
  steps: {
    build: { files: [{ path: "build.sh", content: "# <b>Builds</b> it\necho built\n" }], command: ["sh", "build.sh"] },
    check: { needs: ["build"], approval: "Publish ${{ run.date }}?" },
  },
};

async function definitions({ page, open, click, shoot }, directory, receiverUrl) {
  const dialog = page.getByRole("dialog");
  const field = (label) => dialog.getByLabel(new RegExp(`^${label}`));

  await open("/settings?tab=secrets");
  await click("New secret");
  await field("Name").fill("signing");
  await field("Value").fill("a key that is long enough\n");
  await click("Save");
  await page.getByRole("rowheader", { name: "signing" }).waitFor();

  await open("/settings?tab=connections");
  await click("New connection");
  await shoot("new-connection");
  await field("Name").fill("share");
  await field("Type").selectOption("Directory");
  await field("Path").fill(`${directory}/missing`);
  await click("Save and test");
  await dialog.getByText("share failed on 1 of 1 node").waitFor();
  await field("Path").fill(directory);
  await click("Save and test");
  await dialog.getByText("share works on 1 node").waitFor();
  await click("Close");

  await click("New connection");
  await field("Name").fill("share");
  await field("Type").selectOption("Directory");
  await field("Path").fill("/elsewhere");
  await click("Save");
  await dialog.getByText("already exists").waitFor();
  await click("Cancel");

  await open("/settings?tab=channels");
  await click("New channel");
  await field("Name").fill("ops");
  await field("Type").selectOption("Webhook");
  await field("URL").fill(receiverUrl);
  await click("Save and test");
  await dialog.getByText("Sent a test message to ops").waitFor();
}

async function workflow({ page, open, click, shoot }) {
  await open("/schedules");
  await page.getByRole("link", { name: "release", exact: true }).click();
  await page.getByRole("button", { name: /^check / }).click();
  await page.getByLabel("Definition of check").getByText("Publish").waitFor();
  await shoot("plan");

  await page.getByRole("link", { name: "source" }).click();
  await page.getByLabel("Workflow YAML").waitFor();
  assert.match(await page.innerText(".source"), /files: \[build\.sh\]/);
  await page.getByLabel("File").selectOption("build.sh");
  await page.locator(".source .hljs-comment", { hasText: "<b>Builds</b>" }).waitFor();
  await shoot("source-file");

  await click("Start: release");
  await page.getByLabel("Run date").fill("2024-03-15");
  await click("Start");
  await page.locator("#run-state").waitFor();
  const id = new URL(page.url()).pathname.split("/").at(-1);

  await open("/alerts");
  await page.getByRole("button", { name: /^Approve: / }).click();
  await page.getByRole("dialog").getByText("Publish 2024-03-15?").waitFor();
  await page.getByRole("dialog").getByRole("button", { name: "Approve", exact: true }).click();
  return id;
}

async function editKeepsOtherSettings({ page, open, click }, node) {
  const password = { secret: "signing" };
  const settings = { host: "localhost", database: "erp", user: "etl", password, timeout: "5s", queues: ["etl"] };
  const body = { type: "postgres", nodes: { zone: "eu" }, ...settings };
  const before = await ask(node, "/v1/connections/erp", { method: "PUT", body });

  await open("/settings?tab=connections");
  await click("Edit erp");
  await page.getByLabel("Database").fill("erp_2027");
  await click("Save");
  await page.getByText("Saved erp.").waitFor();

  const after = await ask(node, "/v1/connections/erp");
  assert.deepEqual(after, { ...before, database: "erp_2027", version: 2, updated_at: after.updated_at });
}

/** The forms list their fields themselves. A node reports an unknown field even if the definition is otherwise invalid. */
async function nodeKnowsEveryField({ page, open, click }, node) {
  for (const kind of ["connection", "channel"]) {
    await open(`/settings?tab=${kind}s`);
    await click(`New ${kind}`);
    const dialog = page.getByRole("dialog");
    const types = await dialog.getByLabel("Type").evaluate((select) => [...select.options].map(({ value }) => value));
    assert.ok(types.length >= 5);

    for (const type of types) {
      await dialog.getByLabel("Type").selectOption(type);
      const names = await dialog.locator("[name]:not([name^=':'])").evaluateAll((all) => all.map(({ name }) => name));
      const body = JSON.stringify({ type, ...Object.fromEntries([...names, "zzz"].map((name) => [name, ""])) });
      const request = { method: "PUT", headers: { "Content-Type": "application/json" }, body };
      const { errors } = await (await fetch(new URL(`/v1/${kind}s/probe`, node.url), request)).json();
      const unknown = errors
        .filter(({ detail }) => /unknown|not a known field/.test(detail))
        .map(({ pointer }) => pointer);
      assert.deepEqual(unknown, ["/zzz"], type);
    }
  }
}

export async function firstSetup(given) {
  const [node] = given.nodes;
  let messages = 0;
  const receiver = createServer((_, response) => {
    messages += 1;
    response.end();
  }).listen(0, "127.0.0.1");
  await once(receiver, "listening");

  const { context, seen } = await given.watched();
  const page = await context.newPage();
  const tools = {
    page,
    open: (path) => page.goto(new URL(path, node.url).href),
    click: (name) => page.getByRole("button", { name, exact: true }).click(),
    shoot: async (name) => {
      await axe(page, name);
      await page.screenshot({ path: `${given.out}/${name}.png` });
    },
  };

  await definitions(tools, given.out, `http://127.0.0.1:${receiver.address().port}/`);
  assert.equal(messages, 1);
  assert.equal((await ask(node, "/v1/connections/share")).path, given.out);
  assert.deepEqual((await ask(node, "/v1/alerts")).alerts, [], "the failed test has alerted nobody");

  await editKeepsOtherSettings(tools, node);
  await nodeKnowsEveryField(tools, node);

  await ask(node, "/v1/workflows/release", { method: "PUT", body: WORKFLOW });
  const run = await ask(node, `/v1/runs/${await workflow(tools)}?wait=60s`);
  assert.deepEqual([run.state, run.time], ["succeeded", "2024-03-14T18:30:00.000Z"]);

  await tools.open(`/runs/${run.id}`);
  await tools.click("Run again: release");
  assert.equal(await page.getByLabel("Run date").inputValue(), "2024-03-15");

  harmless();
  quiet(seen);
  receiver.close();
  await context.close();
}
