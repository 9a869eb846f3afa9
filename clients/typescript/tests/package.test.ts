// Installs the npm package outside the checkout, and runs the documentation's examples with it.

import assert from "node:assert/strict";
import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { readFileSync, writeFileSync } from "node:fs";
import { stripTypeScriptTypes } from "node:module";
import { join } from "node:path";
import { after, test } from "node:test";
import { promisify } from "node:util";
import { startNode } from "../src/testing.ts";
import { temporaryDirectory } from "./helpers.ts";

const HOME = join(import.meta.dirname, "..");
const directory = temporaryDirectory();
after(directory.remove);

async function shell(script: string) {
  // This variable would make a nested test run report to this one.
  const env = { ...process.env, NODE_TEST_CONTEXT: undefined, LIBRARY: HOME, npm_config_offline: "true" };
  return (await promisify(execFile)("bash", ["-euc", script], { cwd: directory.path, env })).stdout;
}

const page = (path: string) => readFileSync(join(HOME, "../../docs", path), "utf8");
const guide = page("guides/typescript.md");
const expected = /```text\n(.*?)```/s.exec(guide)![1];

for (const [, code, name] of (guide + page("reference/typescript.md")).matchAll(/```ts\n(\/\/ (\S+)\.ts\n.*?)```/gs)) {
  writeFileSync(join(directory.path, `${name}.ts`), code!);
  writeFileSync(join(directory.path, `${name}.js`), stripTypeScriptTypes(code!).replaceAll('.ts"', '.js"'));
}
await shell(`echo {} > package.json; "$LIBRARY/scripts/pack" .; ${/```sh\n(npm install.*?)```/s.exec(guide)![1]}`);

test("the guide's example runs from TypeScript and from JavaScript", async () => {
  await using _node = await startNode();
  for (const extension of ["ts", "js"]) {
    const worker = spawn("node_modules/.bin/relais-jobs", ["worker", `mail.${extension}`], { cwd: directory.path });
    try {
      assert.equal(await shell(`node main.${extension}`), expected);
    } finally {
      worker.kill();
    }
    assert.deepEqual(await once(worker, "exit"), [0, null]);
  }
});

test("the reference's tests pass", async () => {
  assert.match(await shell("node --test --test-reporter=tap mail.test.ts"), /# pass 2\n/);
});

test("the package has types and no dependencies", async () => {
  const flags = "--noEmit --strict --module nodenext --target es2024 --allowImportingTsExtensions --types node";
  await shell(`"$LIBRARY/node_modules/.bin/tsc" ${flags} --typeRoots "$LIBRARY/node_modules/@types" *.ts`);
  assert.equal(await shell("ls node_modules/*/package.json"), "node_modules/relais-jobs/package.json\n");
});
