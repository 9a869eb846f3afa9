// Services that are healthy, fail and find no node: in light, in dark and on a phone.
import assert from "node:assert/strict";
import { ask, axe, harmless, quiet, until } from "./common.mjs";

const SERVICES = {
  history: { command: ["sleep", "600"], port: 8080, count: 2, healthy_for: "0s", health: { command: ["true"] } },
  mailer: { command: ["sh", "-c", "echo no mail server; exit 3 # <img src=x onerror=alert(1)>"] },
  trainer: { command: ["sleep", "600"], requires: { resources: { gpu: 1 } } },
};

export async function services(given) {
  const [node] = given.nodes;
  await Promise.all(
    Object.entries(SERVICES).map(([name, body]) => ask(node, `/v1/services/${name}`, { method: "PUT", body })),
  );
  const deploy = async (changes) => {
    await ask(node, "/v1/services/history", { method: "PATCH", body: changes });
    await until(
      "the end of a deploy",
      async () => (await ask(node, "/v1/services/history")).deploy.state === "succeeded",
    );
  };
  await deploy({});
  const looks = { light: {}, dark: { colorScheme: "dark" }, narrow: { viewport: { width: 390, height: 844 } } };
  for (const [look, options] of Object.entries(looks)) {
    const { context, seen } = await given.watched(options);
    const page = await context.newPage();
    const click = (name) => page.getByRole("button", { name, exact: true }).click();
    const openFromMenu = async (name) => {
      if (look === "narrow") await page.getByRole("button", { name: "Menu" }).click();
      await page.getByRole("link", { name, exact: true }).click();
    };
    const hasStatus = (name, status) =>
      page.locator(`#service-${name} .schedule-status`).getByText(status, { exact: true }).waitFor();
    await deploy({ env: { LOOK: look } });
    await deploy({ command: ["false"], healthy_for: "1h" });
    await page.goto(node.url);
    // After a while the service has an alert, whose row takes the place of its line.
    await page.locator('[aria-labelledby=attention] a[href="/services/trainer"]').first().click();
    await page.locator("#service-state[data-state=down]").waitFor();
    await openFromMenu("Services");
    await Promise.all([hasStatus("history", "healthy"), hasStatus("mailer", "failing"), hasStatus("trainer", "down")]);
    assert.match(await page.locator("#service-trainer").innerText(), /gpu/);
    await page.getByText("failed and was rolled back").waitFor();
    await page.getByRole("link", { name: "mailer", exact: true }).click();
    await page.locator(".log", { hasText: "no mail server" }).waitFor();
    await page.goBack();
    await page.getByRole("link", { name: "history", exact: true }).click();
    await page.getByRole("button", { name: "Roll back to 1", exact: true }).waitFor();
    assert.ok(
      await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth),
      `${look}: nothing scrolls sideways`,
    );
    if (given.long || look === "light") await axe(page, `services, ${look}`);
    await page.screenshot({ path: `${given.out}/services-${look}.png`, fullPage: true });
    await click("Roll back to 1");
    await click("Roll back");
    await until("the rollback", async () => (await ask(node, "/v1/services/history")).deploy.restores === 1);
    await click("Stop history");
    await page.getByRole("dialog").getByRole("button", { name: "Stop", exact: true }).click();
    await until("no instance", async () => (await ask(node, "/v1/services/history")).instances.length === 0);
    await click("Start history");
    await page.getByRole("dialog").getByRole("button", { name: "Start", exact: true }).click();
    await page.locator("#service-state[data-state=healthy]").waitFor();
    await ask(node, "/v1/leases", { method: "POST", body: { worker: "mail-1", tasks: ["mail.send"] } });
    await openFromMenu("Nodes");
    await page.getByRole("row", { name: /mail-1.*mail\.send/ }).waitFor();
    await page.screenshot({ path: `${given.out}/workers-${look}.png`, fullPage: true });
    quiet(seen);
    await context.close();
  }
  harmless();
}
