import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { text } from "node:stream/consumers";
import { after, test } from "node:test";
import { startNode } from "../src/testing.ts";
import { echo, repeat } from "./apps/shop.ts";
import { app, outcomesOf } from "./helpers.ts";

const node = await startNode();
after(() => node.stop());

const BODY_CHARS_MAX = 20_000;
const requests: string[] = [];
/** The next response that matches this pattern is lost. */
let lose: RegExp | undefined;

// A reverse proxy with a size limit. It hides the node list, so that clients can't bypass it.
const proxy = createServer(async (request, response) => {
  const body = await text(request);
  requests.push(request.url!);
  if (request.url!.startsWith("/v1/nodes")) return response.writeHead(404).end();
  if (body.length > BODY_CHARS_MAX) return response.writeHead(413).end();

  const key = request.headers["idempotency-key"] as string | undefined;
  const headers = { "Content-Type": "application/json", ...(key && { "Idempotency-Key": key }) };
  const sent = { method: request.method, headers, body: body || undefined };
  const upstream = await fetch(`http://${node.addr}${request.url}`, sent).catch(() => undefined);
  const answer = (await upstream?.text()) ?? "";
  if (!upstream || lose?.test(answer)) {
    lose = undefined;
    return response.destroy();
  }
  return response.writeHead(upstream.status, { "Relais-Node": "test", "Content-Type": "application/json" }).end(answer);
});
await once(proxy.listen(0, "127.0.0.1"), "listening");
after(() => proxy.close().closeAllConnections());

process.env.RELAIS_TEST_ADDR = `127.0.0.1:${(proxy.address() as AddressInfo).port}`;
await node.startWorker(app("shop.ts"), "--lease", "1h", "--concurrency", "100");

test("simultaneous calls share one request, which is repeated without duplicates if its response is lost", async () => {
  lose = /"status":201/;
  await Promise.all([...Array(50).keys()].map((number) => echo.submit(number, { queue: "unserved" })));

  assert.equal(requests.filter((url) => url === "/v1/jobs:batch").length, 2);
  assert.equal((await node.run("jobs", "--queue", "unserved", "--limit", "200", "-o", "quiet")).split("\n").length, 51);
});

test("a job in a lost response still runs once, and a lost report is repeated", async () => {
  for (const pattern of [/"lease_id"/, /"status":200,"state":"succeeded"/]) {
    lose = pattern;
    const job = await echo.submit("once");
    assert.equal(await job.result(), "once");
    assert.deepEqual(await outcomesOf(job), ["succeeded"]);
  }
});

test("requests shrink to fit the proxy's limit, and only what can't be split fails", async () => {
  const input = "x".repeat(5000);
  const jobs = Promise.all(Array.from({ length: 20 }, () => echo.submit(input)));
  await assert.rejects(echo.submit("x".repeat(BODY_CHARS_MAX)), { status: 413 });
  for (const job of await jobs) assert.equal(await job.result(), input);

  await assert.rejects((await repeat.submit(BODY_CHARS_MAX)).result(), /a proxy rejected the result/);
});
