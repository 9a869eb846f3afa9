// Makes the pictures of the manual in docs/pictures, from `relais dev --demo`.
//
//   node scripts/pictures.mjs PROGRAM
//
// RELAIS_CHROMIUM names the browser.
import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";
import { chromium } from "playwright-core";

const ADDRESS = "127.0.0.1:7760";
const PICTURES = fileURLToPath(new URL("../../../../docs/pictures", import.meta.url));
const program = resolve(process.argv[2]);

async function untilUp(cluster) {
  for await (const line of createInterface({ input: cluster.stdout })) {
    if (line.includes("Ctrl-C stops all nodes")) return;
  }
  throw new Error("the cluster has ended before it was up");
}

/** Returns the ids of the runs of a workflow in a state, once there are enough. */
async function runs(workflow, state, least) {
  const options = ["--addr", ADDRESS, "--workflow", workflow, "--state", state, "-o", "quiet"];
  for (let tries = 0; tries < 120; tries += 1) {
    const ids = execFileSync(program, ["runs", ...options], { encoding: "utf8", stdio: "pipe" }).match(/\S+/g) ?? [];
    if (ids.length >= least) return ids;
    await sleep(1000);
  }
  throw new Error(`the demo has fewer than ${least} ${state} runs of ${workflow}`);
}

async function takePictures(browser) {
  await runs("orders", "succeeded", 6);
  const [failed] = await runs("payments", "failed", 1);
  const tab = await browser.newPage({ viewport: { width: 1360, height: 800 } });

  await tab.goto(`http://${ADDRESS}/`);
  await tab.getByRole("button", { name: /^Dismiss.*payments/ }).waitFor();
  await tab.getByText("orders").first().waitFor();
  await tab.screenshot({ path: join(PICTURES, "home.png") });

  await tab.goto(`http://${ADDRESS}/runs/${failed}`);
  await tab.getByRole("button", { name: /^payments.csv/ }).click();
  await tab.getByRole("cell", { name: "12,50" }).waitFor();
  await tab.screenshot({ path: join(PICTURES, "run.png") });

  await tab.goto(`http://${ADDRESS}/workflows/orders`);
  await tab.getByText("fetch_north").first().waitFor();
  await tab.screenshot({ path: join(PICTURES, "workflow.png") });
}

const folder = mkdtempSync(join(tmpdir(), "relais-pictures-"));
const options = ["dev", "--demo", "--http", ADDRESS, "--listen", "127.0.0.1:7860"];
const cluster = spawn(program, options, { cwd: folder, stdio: ["ignore", "pipe", "inherit"] });
const ended = once(cluster, "exit");
let browser;
try {
  await untilUp(cluster);
  const executablePath = process.env.RELAIS_CHROMIUM ?? "/usr/bin/chromium";
  browser = await chromium.launch({ executablePath, args: ["--no-sandbox", "--disable-gpu"] });
  await takePictures(browser);
} finally {
  await browser?.close();
  cluster.kill("SIGTERM");
  await ended;
  rmSync(folder, { recursive: true });
}
