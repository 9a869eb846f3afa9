// A log of 100,000 lines with levels, colours and long lines, and the cause that its alert shows.
import assert from "node:assert/strict";
import { ask, axe, harmless, quiet, until } from "./common.mjs";

const SCRIPT = String.raw`
seq 49999 | sed 's/^/INFO row /'
printf 'ERROR row 50000 is <img src=x>\n'
printf '\033[1;32mgreen\033[0m and plain\n'
seq 300 | tr '\n' ' '; echo
seq 50003 100000 | sed 's/^/INFO row /'`;
const BUFFERED = "echo 'the amount is no number' >&2; sleep 0.2; echo 'invoice 1042 is paid'; exit 1";

function isInView(line) {
  const [own, box] = [line, line.closest(".log")].map((element) => element.getBoundingClientRect());
  return own.top >= box.top && own.top < box.bottom;
}

export async function longLog(given) {
  const [node] = given.nodes;
  const spec = { kind: "exec", payload: { command: ["sh", "-c", SCRIPT] } };
  const job = await ask(node, "/v1/jobs?wait=60s", { method: "POST", body: spec });

  const { context, seen } = await given.watched();
  const page = await context.newPage();
  const click = (name) => page.getByRole("button", { name, exact: true }).click();
  const line = (number) => page.locator(".log-line", { has: page.getByLabel(`Line ${number}`, { exact: true }) });
  const shows = (number) => until(`line ${number} in view`, () => line(number).evaluate(isInView));
  const height = async (number) => (await line(number).boundingBox()).height;

  await page.goto(new URL(`/jobs/${job.id}`, node.url).href);
  await shows(100_000);
  assert.ok((await page.locator(".log-line").count()) <= 200, "only the lines near the view are drawn");

  await click("First error");
  await shows(50_000);
  assert.equal(await page.locator(".level-error").innerText(), "ERROR row 50000 is <img src=x>");
  assert.equal(await page.locator(".ansi-green.ansi-bold").innerText(), "green");

  await click("Show timestamps");
  assert.match(await line(50_000).locator("time").innerText(), /^\d\d:\d\d:\d\d\.\d{3}$/);
  assert.ok((await height(50_002)) > (await height(50_001)), "a long line wraps");
  await axe(page, "a long log");
  await page.screenshot({ path: `${given.out}/long-log.png` });

  await page.getByLabel("Line 50001", { exact: true }).click();
  await page.reload();
  await page.locator("#log-state[data-state=ended]").waitFor();
  await shows(50_001);
  await click("Wrap lines");
  assert.equal(await height(50_002), await height(50_001));

  await page.locator(".log").evaluate((log) => log.scrollTo(0, 0));
  await shows(1);

  await ask(node, "/v1/workflows/payments", { method: "PUT", body: { steps: { book: { run: BUFFERED } } } });
  await ask(node, "/v1/workflows/payments:run", { method: "POST", body: {} });
  await page.goto(node.url);
  await page.locator(".alert-cause", { hasText: "the amount is no number" }).waitFor();

  harmless();
  quiet(seen);
  await context.close();
}
