// A run of 30 steps fails, is continued and approved: in light, in dark and on a phone.
import assert from "node:assert/strict";
import { readFileSync, rmSync, writeFileSync } from "node:fs";
import { ask, axe, harmless, quiet, until } from "./common.mjs";

const MARKUP = "<img src=x onerror=alert(1)>";
const SHOPS = ["paris", "lyon", "nice", "lille", "nantes", "rennes"];

function definition(repaired) {
  const steps = { prepare: { run: "true" } };
  for (const shop of SHOPS) {
    steps[`fetch_${shop}`] = { needs: ["prepare"], run: "true" };
    steps[`clean_${shop}`] = { needs: [`fetch_${shop}`], run: "true" };
    steps[`load_${shop}`] = { needs: [`clean_${shop}`], run: "true" };
    steps[`count_${shop}`] = { needs: [`load_${shop}`], run: "true" };
  }
  steps.load_nice = {
    needs: ["clean_nice"],
    env: { NOTE: "${{ params.note }}" },
    run: `test -e '${repaired}' || { echo "line 7 is no order: $NOTE" >&2; exit 3; }`,
  };
  steps.report = { needs: SHOPS.map((shop) => `count_${shop}`), run: "true" };
  steps.check = { needs: ["report"], if: "${{ params.publish }}", approval: { text: "Publish ${{ params.note }}?" } };
  steps.publish = { needs: ["check"], run: "true" };
  steps.unlock = { needs: { publish: "finished" }, without_approval: true, run: "true" };
  steps.constructor = { needs: { report: "failed" }, run: "true" };
  const params = {
    region: { type: "string", choices: ["eu", "us"], default: "eu" },
    day: { type: "date", default: "2026-12-24" },
    limit: { type: "integer", default: 1000, description: "The most rows of a shop" },
    note: { type: "string", default: "" },
    publish: { type: "boolean", default: false },
  };
  return { description: "Loads the orders of all shops.", params, steps };
}

/** From the list to a failed child and back. The child is mended, and continued with its parent. */
async function children(given) {
  const [node] = given.nodes;
  const put = (name, body) => ask(node, `/v1/workflows/${name}`, { method: "PUT", body });
  const shop = (run) => ({ params: { name: {} }, steps: { count: { env: { NAME: "${{ params.name }}" }, run } } });
  await put("shop", shop('echo "counting $NAME"; test "$NAME" != nice'));
  await put("chain", {
    steps: { shops: { for_each: ["nice", MARKUP], workflow: { name: "shop", params: { name: "${{ item }}" } } } },
  });
  await put("outlook", { on: { after: { workflows: ["chain"] } }, steps: { guess: { run: "true" } } });
  await ask(node, "/v1/workflows/chain:run?wait=60s", { method: "POST", body: {} });

  const { context, seen } = await given.watched({});
  const page = await context.newPage();
  await page.goto(new URL("/workflows/outlook", node.url).href);
  await page.locator(".note", { hasText: /Still needs chain for .* finished with state failed/ }).waitFor();
  await page.goto(new URL("/workflows", node.url).href);
  const follows = page.locator(".workflow-links", { hasText: "Upstream" }).getByRole("link", { name: "chain" });
  await follows.waitFor();
  await axe(page, "workflows with links");
  await page.screenshot({ path: `${given.out}/links.png`, fullPage: true });
  await follows.click();
  await page.locator(".run-grid a.bad").first().click();
  await page.getByRole("link", { name: `shop name=${MARKUP}` }).waitFor();
  await page.locator(".children .log", { hasText: "counting nice" }).waitFor();
  await axe(page, "children");
  await page.screenshot({ path: `${given.out}/children.png`, fullPage: true });

  await page.getByRole("link", { name: "shop name=nice" }).click();
  await page.getByRole("link", { name: "step shops" }).click();
  await page.getByRole("list", { name: "Child runs of shops" }).waitFor();
  await put("shop", shop("true"));
  await page.getByRole("button", { name: "Retry", exact: true }).click();
  assert.match(await page.innerText(".planned-steps"), /shops\.count/);
  await page.getByRole("button", { name: "Retry run" }).click();
  await page.locator("#run-state[data-state=succeeded]").waitFor();
  quiet(seen);
  await context.close();
}

/** A run gets a list from the form, and its approver opens the file that was made of it. */
async function keptFiles(given) {
  const [node] = given.nodes;
  const steps = {
    make: {
      env: { SHOPS: "${{ params.shops | join('+') }}" },
      run: 'echo "$SHOPS" > payments.csv',
      keep: ["payments.csv"],
    },
    check: { needs: ["make"], approval: { text: "Pay these?" } },
  };
  await ask(node, "/v1/workflows/pay", { method: "PUT", body: { params: { shops: { type: "list" } }, steps } });

  const { context, seen } = await given.watched({});
  const page = await context.newPage();
  await page.goto(new URL("/workflows/pay", node.url).href);
  await page.getByRole("button", { name: "check: approval" }).waitFor();
  await page.getByRole("button", { name: "Start: pay" }).click();
  await page.fill("textarea[name=shops]", "nice, east\n lyon\n");
  await page.getByRole("button", { name: "Start", exact: true }).click();
  await page.getByRole("button", { name: "Approve", exact: true }).waitFor();

  await page.getByRole("button", { name: /^payments.csv/ }).click();
  const [saved] = await Promise.all([
    page.waitForEvent("download"),
    page.getByRole("button", { name: "Download payments.csv" }).click(),
  ]);
  assert.equal(readFileSync(await saved.path(), "utf8"), "nice, east+lyon\n");
  await axe(page, "kept files");
  quiet(seen);
  await context.close();
}

export async function workflows(given) {
  const [node] = given.nodes;
  const repaired = `${given.out}/repaired-${process.pid}`;
  await ask(node, "/v1/workflows/orders", { method: "PUT", body: definition(repaired) });
  writeFileSync(repaired, "");
  await Promise.all([1, 2].map(() => ask(node, "/v1/workflows/orders:run?wait=60s", { method: "POST", body: {} })));
  const looks = { light: {}, dark: { colorScheme: "dark" }, narrow: { viewport: { width: 390, height: 844 } } };
  for (const [look, options] of Object.entries(looks)) {
    rmSync(repaired);
    const { context, seen } = await given.watched(options);
    const page = await context.newPage();
    const shoot = async (name) => {
      assert.ok(
        await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth),
        `${name}, ${look}: nothing scrolls sideways`,
      );
      if (given.long || look === "light") await axe(page, `${name}, ${look}`);
      await page.screenshot({ path: `${given.out}/${name}-${look}.png`, fullPage: true });
    };
    const click = (name) => page.getByRole("button", { name, exact: true }).click();
    const hasState = (state) => page.locator(`#run-state[data-state=${state}]`).waitFor();

    await page.goto(new URL("/workflows", node.url).href);
    await page.getByRole("link", { name: "orders", exact: true }).waitFor();
    await shoot("workflows");
    await click("Start: orders");
    await page.getByRole("combobox", { name: "region" }).selectOption("us");
    await page.getByRole("textbox", { name: "note" }).fill(MARKUP);
    await page.getByLabel("publish", { exact: true }).check();
    await shoot("start");
    await click("Start");
    await hasState("failed");
    await page.reload();
    await until("the output of the failed step", async () =>
      (await page.innerText("main")).includes(`line 7 is no order: ${MARKUP}`),
    );
    assert.equal(await page.locator(".graph g").count(), 30);
    await shoot("failed-run");
    const id = page.url().split("/").at(-1);

    await page.getByRole("link", { name: "orders", exact: true }).click();
    await page.locator(".run-grid a.bad").first().waitFor();
    await shoot("grid");
    await page.locator(".run-grid a.bad").first().click();
    writeFileSync(repaired, "");
    // The newest version changes a step that has succeeded. By default the run gets that version, and keeps the success.
    const mended = await ask(node, "/v1/workflows/orders");
    mended.steps.prepare.env = { ...mended.steps.prepare.env, EDITION: look };
    const version = await page.evaluate(async (body) => {
      const answer = await fetch("v1/workflows/orders", {
        method: "PUT",
        headers: { "Content-Type": "application/json" },
        body,
      });
      return (await answer.json()).version;
    }, JSON.stringify(mended));
    await click("Retry");
    assert.match(await page.innerText(".planned-steps"), /publish: it depends on/);
    assert.doesNotMatch(await page.innerText(".planned-steps"), /prepare/);
    await shoot("continue");
    await click("Retry run");
    await click("Approve");
    await page.getByRole("dialog").getByRole("button", { name: "Approve", exact: true }).click();
    await hasState("succeeded");
    const run = await ask(node, `/v1/runs/${id}`);
    assert.deepEqual(run.params, { region: "us", day: "2026-12-24", limit: 1000, note: MARKUP, publish: true });
    assert.deepEqual([run.round, run.steps.publish.state, run.version], [1, "succeeded", version]);
    quiet(seen);
    await context.close();
  }
  rmSync(repaired);
  await children(given);
  await keptFiles(given);
  harmless();
}
