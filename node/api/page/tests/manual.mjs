// Builds the site of the manual, and checks in a real browser that its links lead somewhere, and that its search finds the words of the field.
//
//   node manual.mjs CHROMIUM FOLDER
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { existsSync, readdirSync, readFileSync } from "node:fs";
import { fileURLToPath, pathToFileURL } from "node:url";
import { chromium } from "playwright-core";

/** Each word, and a page among its first results. */
const SEARCHES = {
  DAG: "guides/workflows.html",
  artifact: "reference/artifacts.html",
  trigger: "guides/triggers.html",
  "sub-workflow": "reference/sub-workflows.html",
  sensor: "guides/triggers.html",
  SSO: "operations/single-sign-on.html",
  watermark: "reference/cursors.html",
  backfill: "reference/backfills.html",
};
const FIRST_RESULTS = 5;

const [executablePath, site] = process.argv.slice(2);
const root = fileURLToPath(new URL("../../../..", import.meta.url));
execFileSync("mdbook", ["build", root, "--dest-dir", site], { stdio: "inherit" });

function deadLinks(page) {
  const address = pathToFileURL(`${site}/${page}`);
  const links = [...readFileSync(address, "utf8").matchAll(/<(?:a href|img src)="([^":]+)"/g)].map((found) => found[1]);

  return links.filter((link) => {
    const target = new URL(link, address);
    return (
      !existsSync(target) || (target.hash && !readFileSync(target, "utf8").includes(`id="${target.hash.slice(1)}"`))
    );
  });
}

const pages = readdirSync(site, { recursive: true }).filter((path) => /^\w+\/.*\.html$|^index\.html$/.test(path));
assert(pages.length > 50, `the site has only ${pages.length} pages`);
for (const page of pages) assert.deepEqual(deadLinks(page), [], `dead links in ${page}`);

const browser = await chromium.launch({ executablePath, args: ["--no-sandbox", "--disable-gpu"] });
try {
  const tab = await browser.newPage();
  for (const [word, page] of Object.entries(SEARCHES)) {
    await tab.goto(`${pathToFileURL(site)}/index.html?search=${word}`);
    const results = tab.locator("#mdbook-searchresults a");
    await results.first().waitFor({ timeout: 120_000 });

    const links = await results.evaluateAll((all) => all.map((link) => link.getAttribute("href")));
    const first = links.slice(0, FIRST_RESULTS);
    assert(
      first.some((link) => link.includes(page)),
      `${word} finds ${first.join(", ")}, but not ${page}`,
    );
  }
} finally {
  await browser.close();
}
