import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { after, test } from "node:test";
import { Relais } from "../src/index.ts";
import { startNode } from "../src/testing.ts";
import { app, CLI, runNode } from "./helpers.ts";

const node = await startNode();
after(() => node.stop());

const createToken = async (...flags: string[]) => /^\S+/.exec(await node.run("token", "create", ...flags))![0];
process.env.RELAIS_TOKEN = await createToken("--name", "admin", "--role", "admin");
const web = await createToken("--name", "web", "--role", "submit", "--queue", "default", "--kind", "external");
const worker = await createToken("--name", "worker", "--role", "work", "--queue", "default");

// From here on, clients use their own settings.
const caFile = join(node.dataDir, "identity/ca.pem");
delete process.env.RELAIS_TEST_ADDR;
Object.assign(process.env, { RELAIS_ADDR: `https://${node.addr}`, RELAIS_TOKEN: worker, NODE_EXTRA_CA_CERTS: caFile });

const ca = readFileSync(caFile);

test("limited tokens work over HTTPS, even if the worker's token allows only some of its queues", async () => {
  await node.startWorker(app("shop.ts"));
  const job = await new Relais({ token: web, ca }).remote<string>("echo").submit("private");
  assert.equal(await job.result(), "private");
});

test("a wrong certificate, token or address gives a clear error", async () => {
  const submit = (options: object) => new Relais(options).remote("echo").submit();

  await assert.rejects(submit({ token: web }), /certificate .* is not trusted/);
  await assert.rejects(submit({ token: web, ca: caFile }), /not its path/);
  await assert.rejects(submit({ token: worker, ca }), { status: 403 });
  await assert.rejects(submit({ addr: "127.0.0.1:1", retryFor: "0s" }), { name: "UnreachableError" });

  const { code, text } = await runNode([CLI, "worker", app("shop.ts")], { RELAIS_TOKEN: "wrong" });
  assert.deepEqual([code, /token/.test(text)], [1, true]);
});
