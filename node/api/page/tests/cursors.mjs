// The cursor of a workflow: it is found, set and reset, and it shows a run that has read further.
import assert from "node:assert/strict";
import { mkdirSync, mkdtempSync, rmSync, utimesSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { ask, axe, harmless, quiet } from "./common.mjs";

async function furnish(node, folder) {
  const send = (method, path, body) => ask(node, `/v1/${path}`, { method, body });
  const from = { connection: "share", path: "in/", modified: { since: "last_success" } };
  const copy = (cursor) => ({ from, to: { connection: "share", path: `${cursor.name}/` }, cursor });
  const night = async (date, code) => {
    const [file, time] = [`${folder}/in/${date}`, new Date(`${date}T12:00:00Z`)];
    writeFileSync(file, date);
    utimesSync(file, time, time);
    const steps = {
      pull: { copy: copy({ name: "inbox", commit: "run" }) },
      merge: { needs: ["pull"], run: `exit ${code}` },
    };
    await send("PUT", "workflows/nightly", { steps });
    return (await send("POST", "workflows/nightly:run?wait=60s", {})).state;
  };

  mkdirSync(`${folder}/in`);
  await send("PUT", "connections/share", { type: "file", path: folder });
  assert.equal(await night("2021-03-01", 0), "succeeded");
  assert.equal(await night("2021-03-03", 1), "failed");
  await send("POST", "jobs?wait=60s", { kind: "copy", payload: copy({ name: "archive" }) });
}

export async function cursors(given) {
  const [node] = given.nodes;
  const folder = mkdtempSync(`${tmpdir()}/relais-cursors-`);
  await furnish(node, folder).finally(() => rmSync(folder, { recursive: true }));

  const { context, seen } = await given.watched();
  const page = await context.newPage();
  const click = (role, name) => page.getByRole(role, { name, exact: true }).click();
  const row = (name) => page.getByRole("row", { name });
  const stored = async () => (await ask(node, "/v1/cursors/inbox")).value;

  await page.goto(new URL("workflows", node.url).href);
  await click("link", "Cursors");
  await row(/^archive/).waitFor();
  await page.reload();
  await row(/^inbox.*2021-03-01T12.*read up to 2021-03-03T12/).waitFor();
  await axe(page, "cursors");
  await page.screenshot({ path: `${given.out}/cursors.png`, fullPage: true });

  await row(/^archive/)
    .getByRole("link", { name: "View job" })
    .click();
  await page.getByText(/^from 2021-03-01T12.* up to 2021-03-03T12/).waitFor();
  await click("link", "Cursor archive");
  await row(/^archive/).waitFor();
  assert.equal(await row(/^inbox/).count(), 0, "the link of a copy shows only its cursor");

  await page.getByLabel("Search cursors").fill("");
  await page.keyboard.press("Enter");
  await click("link", "nightly");
  await page.locator(".tabs [aria-current]", { hasText: "cursors" }).waitFor();
  await row(/^inbox/).waitFor();
  assert.equal(await row(/^archive/).count(), 0, "a workflow shows only its own cursors");

  await click("button", "Set inbox");
  await page.getByLabel("New time").fill("yesterday");
  await click("button", "Set cursor");
  await page.getByRole("dialog").getByText("must be a time").waitFor();
  await axe(page, "the dialog that sets a cursor");
  await page.getByLabel("New time").fill("2021-02-01");
  await click("button", "Set cursor");
  await row(/^inbox.*2021-02-01T00.*set manually/).waitFor();
  assert.match(await stored(), /^2021-02-01T00/);

  await page.setViewportSize({ width: 390, height: 844 });
  await click("button", "Reset inbox");
  await click("button", "Reset cursor");
  // In a narrow window, each cell begins with the name of its column.
  await row(/inbox.*the start/).waitFor();
  assert.equal(await stored(), null);
  assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth), "nothing scrolls sideways");

  quiet(seen);
  await context.close();
  harmless();
}
