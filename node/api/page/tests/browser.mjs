// The page in a real browser, on a real cluster. It is started by tests/tests/interfaces/page.rs, which holds the processes: what
// this wants done to them it says on a line (`kill n2`, `start n2`), and waits for `done` on its input.
//
//   node browser.mjs '{"nodes": [{"name", "url"}], "out": "target/page", "chromium": "…", "part": "walk"}'
//
// With "long": true it checks times, and all variants of each view.
// A node with an https: URL also has the file of its "certificate", the only one that the browser then accepts.
import assert from "node:assert/strict";
import { createHash, X509Certificate } from "node:crypto";
import { createInterface } from "node:readline";
import { mkdirSync, readFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { chromium } from "playwright-core";
import { walk } from "./walk.mjs";
import { alerts } from "./alerts.mjs";
import { changes } from "./changes.mjs";
import { cursors } from "./cursors.mjs";
import { firstSetup } from "./first_setup.mjs";
import { history } from "./history.mjs";
import { hostile } from "./hostile.mjs";
import { list } from "./list.mjs";
import { live } from "./live.mjs";
import { longLog } from "./long_log.mjs";
import { manage } from "./manage.mjs";
import { nodeLoss } from "./node_loss.mjs";
import { onCall } from "./on_call.mjs";
import { schedules } from "./schedules.mjs";
import { services } from "./services.mjs";
import { settings } from "./settings.mjs";
import { signOn } from "./sign_on.mjs";
import { tour } from "./tour.mjs";
import { workflows } from "./workflows.mjs";

/** Some calls to the browser have no timeout. Without this limit, one of them could hold up all tests for ever. */
const PART_LIMIT_MINUTES = 30;

const given = JSON.parse(process.argv[2] ?? "{}");
mkdirSync(given.out, { recursive: true });
const input = createInterface({ input: process.stdin })[Symbol.asyncIterator]();

/** Has the holder of the cluster do something to a node. */
async function act(verb, name) {
  console.log(`${verb} ${name}`);
  const { value } = await input.next();
  assert.equal(value, "done", `${verb} ${name}: ${value}`);
}

const sandbox = process.getuid?.() === 0 ? ["--no-sandbox"] : [];
const keys = given.nodes
  .filter((node) => node.certificate)
  .map((node) => {
    const key = new X509Certificate(readFileSync(node.certificate)).publicKey.export({ type: "spki", format: "der" });
    return createHash("sha256").update(key).digest("base64");
  });
const trusted = keys.length > 0 ? [`--ignore-certificate-errors-spki-list=${keys.join(",")}`] : [];
// Without a graphics card, Chromium would emulate one, which is slow.
const browser = await chromium.launch({
  executablePath: given.chromium,
  args: [...sandbox, ...trusted, "--disable-dev-shm-usage", "--disable-gpu"],
});

/** A context whose requests, errors and refusals are watched. */
async function watched(options = {}) {
  const context = await browser.newContext({
    viewport: { width: 1360, height: 860 },
    acceptDownloads: true,
    ...options,
  });
  // While one works on the page: the files of this folder, and not those that the program was made with.
  if (process.env.RELAIS_PAGE_BUILT) {
    const built = process.env.RELAIS_PAGE_BUILT;
    await context.route(/\/assets\/page-[0-9a-f]+\.(js|css)$/, (route) =>
      route.fulfill({ path: `${built}/assets/page.${route.request().url().split(".").at(-1)}` }),
    );
  }
  const origins = new Set(given.nodes.map((node) => new URL(node.url).origin));
  const seen = { foreign: [], complaints: [] };
  context.on("request", (request) => {
    const url = new URL(request.url());
    const own = request.frame().url() === "about:blank" ? url.origin : new URL(request.frame().url()).origin;
    const isNavigation =
      request.isNavigationRequest() && (origins.has(url.origin) || options.origins?.includes(url.origin));
    if (!["blob:", "data:"].includes(url.protocol) && url.origin !== own && !isNavigation)
      seen.foreign.push(request.url());
  });
  context.on("console", (message) => {
    const text = message.text();
    // That a request failed, as is meant to happen here, the browser says by itself.
    if (message.type() === "error" && !text.startsWith("Failed to load resource")) seen.complaints.push(text);
  });
  context.on("weberror", (error) => seen.complaints.push(error.error().stack ?? error.error().message));
  return { context, seen };
}

async function failAtLimit() {
  await sleep(PART_LIMIT_MINUTES * 60_000);
  throw new Error(`it has not ended within ${PART_LIMIT_MINUTES} minutes`);
}

const parts = {
  walk,
  live,
  list,
  hostile,
  manage,
  schedules,
  workflows,
  services,
  settings,
  alerts,
  history,
  cursors,
  sign_on: signOn,
  on_call: onCall,
  first_setup: firstSetup,
  long_log: longLog,
  tour,
  changes,
  node_loss: nodeLoss,
};
// `RELAIS_PAGE_PART` is for whoever works on one part.
const wanted = [process.env.RELAIS_PAGE_PART ?? given.part];
let failed = false;
for (const name of wanted) {
  const began = Date.now();
  try {
    const running = parts[name]({ ...given, browser, watched, act, say: (text) => console.log(`# ${text}`) });
    await Promise.race([running, failAtLimit()]);
    console.log(`# ${name}: passed in ${Date.now() - began} ms`);
  } catch (error) {
    failed = true;
    // Unlike stdout, stderr isn't captured, so the cause appears next to the test's result instead of above the node logs.
    console.error(`# ${name}: FAILED: ${error.stack ?? error}`);
    break;
  }
}
await browser.close();
process.exit(failed ? 1 : 0);
