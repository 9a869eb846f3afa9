// The settings of a cluster, and the jobs that need a view of their own: an array, a copy, and a job with a failed parent.
import assert from "node:assert/strict";
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { ask, axe, harmless, quiet, until } from "./common.mjs";

const TRACEBACK = 'Traceback (most recent call last):\n  File "mail.py", line 7, in send\nKeyError: address';

async function furnish(node, folder) {
  const send = (method, path, body) => ask(node, path, { method, body });
  mkdirSync(join(folder, "export"));
  writeFileSync(join(folder, "export/orders.csv"), "id\n1\n");
  await send("PUT", "/v1/secrets/erp-password", { value: "not for the page" });
  await send("PUT", "/v1/connections/share", { type: "file", path: folder });
  await send("PUT", "/v1/channels/pager", { type: "webhook", url: new URL("/no-receiver", node.url).href });
  await send("POST", "/v1/tokens", { kind: "join", name: "rack-7" });
  const copy = await send("POST", "/v1/jobs?wait=60s", {
    kind: "copy",
    payload: { from: { connection: "share", path: "export/" }, to: { connection: "share", path: "lake/" } },
  });
  const parent = await send("POST", "/v1/jobs", { kind: "external", name: "send-mail", payload: {} });
  const child = await send("POST", "/v1/jobs", {
    kind: "noop",
    name: "count-mails",
    payload: {},
    depends_on: [{ id: parent.id }],
  });
  const [lease] = await send("POST", "/v1/leases", { worker: "mailer" });
  await send("POST", `/v1/leases/${lease.lease_id}:fail`, { error: { message: TRACEBACK } });
  const array = await send("POST", "/v1/jobs", {
    kind: "noop",
    name: "thumbnails",
    payload: {},
    array: { count: 600 },
  });
  await ask(node, `/v1/groups/${array.group}?wait=60s`);
  return { copy, parent, child };
}

export async function settings(given) {
  const [node, folder] = [given.nodes[0], mkdtempSync(join(tmpdir(), "relais-page-"))];
  const { copy, parent, child } = await furnish(node, folder).finally(() => rmSync(folder, { recursive: true }));
  const { context, seen } = await given.watched();
  const page = await context.newPage();
  const shows = (text) => until(text, async () => (await page.innerText("#page")).includes(text));
  const open = async (name, path, text) => {
    await page.goto(new URL(path, node.url).href);
    await shows(text);
    for (const [guise, colorScheme, width] of [
      ["narrow", "light", 390],
      ["dark", "dark", 1280],
      ["light", "light", 1280],
    ]) {
      await page.emulateMedia({ colorScheme });
      await page.setViewportSize({ width, height: 800 });
      if (given.long || guise === "light") await axe(page, `${name}, ${guise}`);
      await page.screenshot({ path: `${given.out}/${name}-${guise}.png` });
    }
  };
  const confirm = async (button, value) => {
    await page.getByRole("button", { name: button, exact: true }).click();
    if (value !== undefined) await page.getByLabel("New value").fill(value);
    await page
      .getByRole("dialog")
      .getByRole("button", { name: button.split(" ")[0], exact: true })
      .click();
  };

  await open("copy", `/jobs/${copy.id}`, "verified by");
  await open("traceback", `/jobs/${parent.id}`, "KeyError");
  assert.equal((await page.innerText("#main")).split("line 7").length, 2, "the traceback is there once");
  await open("dependent", `/jobs/${child.id}`, "must succeed");
  assert.match(await page.innerText(".relatives"), /failed\s+send-mail/);
  assert.equal(await page.getByRole("button", { name: "Retry" }).count(), 0, "a retry would be refused");
  await open("array", "/jobs", "count-mails");
  assert.equal(await page.locator("[data-row]").count(), 4);
  await page.getByRole("link", { name: "thumbnails" }).click();
  await shows("#599");

  await open("secrets", "/settings?tab=secrets", "erp-password");
  await confirm("Change erp-password", "another value");
  await shows("version 2");
  await open("connections", "/settings?tab=connections", "type: file");
  await confirm("Delete share");
  await shows("No connections yet");
  await open("tokens", "/settings?tab=tokens", "rack-7");
  await confirm("Revoke rack-7");
  await shows("Revoked rack-7");
  assert.ok((await ask(node, "/v1/tokens")).tokens.every((token) => token.name !== "rack-7"));
  await page.goto(new URL("/settings", node.url).href);
  await confirm("Change retention", "30d");
  await shows("Changed retention");
  assert.equal((await ask(node, "/v1/cluster/settings")).retention, "30d");
  await open("channels", "/settings?tab=channels", "type: webhook");
  await page.getByRole("button", { name: "Test pager" }).click();
  await until("the refusal of the receiver", async () => (await page.innerText(".notice.bad")).includes("404"));
  harmless();
  quiet(seen);
  await context.close();
}
