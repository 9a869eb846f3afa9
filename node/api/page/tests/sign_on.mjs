// People sign in at a real provider, on the page and with `relais login`. The last node has no journal.
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { readFileSync } from "node:fs";
import { promisify } from "node:util";
import { ask, axe, harmless, LIMIT_MS, text, until } from "./common.mjs";
import { CLIENT_SECRET, startProvider } from "./sign_on/provider.mjs";

const RULES = [
  { group: "platform", grants: [{ role: "admin" }] },
  { group: "data", grants: [{ role: "submit", queues: ["etl"] }] },
  { person: "di@example.com", grants: [{ role: "admin", queues: ["etl"] }] },
  { group: "staff", grants: [{ role: "read" }] },
];

export async function signOn(given) {
  const world = await setUp(given);
  for (const part of [rights, approvals, refusals, terminal, terminalWithBrowser, teamAdmin, administration, outages]) {
    await part(world);
    given.say(`${part.name}: passed`);
  }
  assert.deepEqual(
    world.seen.flatMap((seen) => [...seen.foreign, ...seen.complaints]),
    [],
  );
  harmless();
}

async function setUp(given) {
  const [node] = given.nodes;
  // The provider borrows a node's certificate, so it has a private authority.
  const identity = `${node.data_dir}/identity`;
  const tls = { cert: readFileSync(`${identity}/http.pem`), key: readFileSync(`${identity}/http-key.pem`) };
  const pages = given.nodes.map((one) => one.url);
  const provider = await startProvider(tls, pages);

  const { token } = await ask(node, "/v1/tokens", { method: "POST", body: { role: "admin" } });
  const send = (method, path, body) => ask(node, path, { method, body, token });
  const asAdmin = (args, input) => relais(given, args, input, { RELAIS_ADDR: node.url, RELAIS_TOKEN: token });
  await send("PUT", "/v1/secrets/sign-on", { value: CLIENT_SECRET });

  const settings = JSON.stringify({
    issuer: provider.issuer,
    client_id: "relais",
    client_secret: { secret: "sign-on" },
    redirect_uris: pages,
    rules: RULES,
  });
  await assert.rejects(asAdmin(["sign-on", "set", "-f", "-"], settings), /certificate/);
  await asAdmin(["sign-on", "set", "-f", "-", "--provider-ca", `${identity}/ca.pem`], settings);
  return { ...given, node, provider, token, send, asAdmin, seen: [] };
}

function relais({ program, nodes }, args, input = "", env = {}) {
  const running = promisify(execFile)(program, args, { env: { XDG_CONFIG_HOME: `${nodes[0].data_dir}-user`, ...env } });
  running.child.stdin.end(input);
  return running;
}

const button = (page, name) => page.getByRole("button", { name, exact: true });
const tokenOf = (page) => page.evaluate(() => localStorage.getItem("relais.person"));

async function shows(page, selector, words) {
  try {
    await until(`"${words}" in ${selector}`, async () => (await text(page, selector)).includes(words));
  } catch (cause) {
    throw new Error(`${cause.message}; the page says: ${await text(page, "body")}`, { cause });
  }
}

/** Opens an address in a browser that has no cookies yet. */
async function open(world, address, otherOrigins = []) {
  const { context, seen } = await world.watched({
    ignoreHTTPSErrors: true,
    origins: [world.provider.issuer, ...otherOrigins],
  });
  world.seen.push(seen);
  context.setDefaultTimeout(LIMIT_MS);
  const page = await context.newPage();
  await page.goto(new URL(address, world.node.url).href);
  return page;
}

/** Closes a page with its context. `page.close()` can hang if the page navigates just then: crbug.com/536385539. */
const close = (page) => page.context().close();

async function enterName(page, name) {
  await page.locator("input[name=name]").fill(name);
  await button(page, "Enter").click();
}

async function signIn(world, page, name) {
  await button(page, "Sign in with your account").click();
  await page.waitForURL((url) => url.origin === world.provider.issuer);
  await enterName(page, name);
}

async function openAs(world, name, address) {
  const page = await open(world, address);
  await signIn(world, page, name);
  await shows(page, "#account", `${name}@example.com`);
  return page;
}

async function rights(world) {
  const debounce = { key: "index-7", delay: "1h" };
  const own = await world.send("POST", "/v1/jobs", {
    kind: "noop",
    payload: {},
    queue: "etl",
    share: "tenant-7",
    debounce,
  });
  const foreign = await world.send("POST", "/v1/jobs", {
    kind: "external",
    payload: {},
    queue: "mail",
    share: "tenant-8",
  });

  const page = await openAs(world, "ada", `/jobs/${own.id}`);
  await button(page, "Cancel…").waitFor();
  await shows(page, "main", "tenant-7");
  await shows(page, "main", "index-7: waits 1h");
  assert.doesNotMatch(await text(page, "nav.side"), /Audit/);

  for (const [path, words] of [
    [`jobs/${foreign.id}`, "tenant-8"],
    ["queues", "mail"],
    ["nodes", "n3"],
    ["settings", "version 1"],
  ]) {
    await page.goto(world.node.url + path);
    await shows(page, "main", words);
    const offered = await page.locator("main button:not(.log-tools *), main a.button").allInnerTexts();
    const ofOutput = path.startsWith("jobs/") ? ["Copy"] : [];
    assert.deepEqual(
      offered.filter((label) => !ofOutput.includes(label)),
      [],
      path,
    );
  }

  const newTab = await page.context().newPage();
  await newTab.goto(world.node.url);
  await shows(newTab, "#account", "ada@example.com");
  await page.bringToFront();

  const token = await tokenOf(page);
  await page.click("#account");
  await shows(page, "dialog", "submit in etl; read in all queues");
  await axe(page, "the dialog of a person");
  await Promise.all([page.waitForEvent("load"), button(page, "Sign out").click()]);
  await button(page, "Sign in with your account").waitFor();
  await axe(page, "the dialog to sign in");
  await page.screenshot({ path: `${world.out}/sign-in.png` });
  await assert.rejects(ask(world.node, "/v1/me", { token }), /401/);
  await button(newTab, "Sign in with your account").waitFor();
  await close(page);
}

async function approvals(world) {
  const approval = { text: "Pay it?", by: ["group:data"], exclude_starter: true };
  await world.send("PUT", "/v1/workflows/pay", { defaults: { queue: "etl" }, steps: { sign: { approval } } });

  const starter = await openAs(world, "ada", "/workflows/pay");
  await button(starter, "Start: pay").click();
  await button(starter, "Start").click();
  await shows(starter, "main", "You aren't an approver");
  assert.equal(await button(starter, "Approve").count(), 0);

  const other = await openAs(world, "di", starter.url());
  await button(other, "Approve").click();
  await button(other.getByRole("dialog"), "Approve").click();
  await until("the approval in the audit trail", async () => {
    const { entries } = await world.send("GET", "/v1/audit");
    return entries.some((entry) => entry.action === "approveStep" && entry.token === "di@example.com");
  });
  await close(starter);
  await close(other);
}

async function refusals(world) {
  const stranger = await open(world, "/?code=foreign&state=foreign");
  await shows(stranger, "dialog", "didn't start in this tab");
  await signIn(world, stranger, "cy");
  await shows(stranger, "dialog", "no rule gives cy@example.com access");
  await close(stranger);

  // As behind a load balancer, another node gets the code. The provider has a new key by then.
  world.provider.replaceKey();
  const page = await open(world, "/");
  const finish = (node, body) => ask(node, "/v1/login", { method: "POST", body });
  let sent;
  await page.route("**/v1/login", async (route) => {
    if (route.request().method() !== "POST") return route.continue();
    sent = route.request().postDataJSON();
    return route.fulfill({ json: await finish(world.nodes.at(-1), sent) });
  });
  await signIn(world, page, "bo");
  await shows(page, "#account", "bo@example.com");
  assert.equal(page.url(), world.node.url, "the code is not left in the address");
  await page.getByRole("link", { name: "Jobs", exact: true }).click();
  assert.doesNotMatch(await text(page, "nav.ways"), /Submit/);
  await assert.rejects(finish(world.nodes[1], sent), /401/);

  await world.asAdmin(["token", "revoke", "bo@example.com"]);
  await shows(page, "dialog", "sign in again");
  await close(page);
}

async function terminal(world) {
  const login = relais(world, ["login", world.nodes.at(-1).url]);
  let told = "";
  login.child.stderr.on("data", (piece) => (told += piece));
  const page = await open(world, await until("the address of the provider", () => told.match(/open (\S+)\n/)?.[1]));
  await button(page, "Confirm").click();
  await enterName(page, "ada");
  await login;
  await close(page);

  assert.match((await relais(world, ["whoami"])).stdout, /ada@example.com[^]*submit:etl/);
  const submitted = await relais(world, ["submit", "--queue", "etl", "-o", "json", "--", "true"]);
  assert.equal(JSON.parse(submitted.stdout).submitted_by, "ada@example.com");
  await assert.rejects(relais(world, ["submit", "--queue", "mail", "--", "true"]), { code: 77 });

  assert.match((await relais(world, ["logout"])).stdout, /the session is no longer valid/);
  await assert.rejects(relais(world, ["jobs"]), { code: 77 });
  await relais(world, ["login"], world.token);
  assert.match((await relais(world, ["whoami"])).stdout, /API token/);
}

async function terminalWithBrowser(world) {
  await relais(world, ["logout"]);
  const login = relais(world, ["login", "--browser"]);
  let told = "";
  login.child.stderr.on("data", (piece) => (told += piece));
  const address = await until("the address of the provider", () => told.match(/open (\S+)\n/)?.[1]);
  const command = `http://127.0.0.1:${new URL(address).searchParams.get("state").split(".port")[1]}`;

  assert.equal((await fetch(`${command}/?code=foreign&state=foreign`)).status, 404);
  const page = await open(world, address, [command]);
  await enterName(page, "di");
  await login;
  await shows(page, "body", "You can close this tab");
  await close(page);
  assert.match((await relais(world, ["whoami"])).stdout, /di@example.com[^]*admin:etl/);

  await relais(world, ["token", "create", "--role", "submit", "--name", "etl-ci"]);
  assert.match((await world.asAdmin(["token", "revoke", "di@example.com"])).stderr, /etl-ci +submit +etl/);
}

async function teamAdmin(world) {
  await world.send("PUT", "/v1/queues/etl", { concurrency: 8 });
  const page = await openAs(world, "di", "/queues");
  await button(page, "Edit limits for etl").click();
  assert.equal(await button(page, "Edit limits for mail").count(), 0);
  await page.locator("dialog input").first().fill("2");
  await button(page, "Save").click();
  await shows(page, "main", "ceiling: 8 at once");

  await page.goto(`${world.node.url}settings?tab=tokens`);
  await button(page, "Revoke etl-ci").waitFor();
  assert.equal(await page.locator("main tbody tr").count(), 1);
  await close(page);
}

async function administration(world) {
  const before = await world.send("PUT", "/v1/queues/mail", { per_share: { concurrency: 2 }, service_slots: 3 });
  const page = await openAs(world, "root", "/queues");
  await shows(page, "main", "2 at once per share");
  await shows(page, "main", "tenant-8: 1 queued");
  await button(page, "Edit limits for mail").click();
  await button(page, "Save").click();
  await shows(page, "body", "Saved mail");
  const after = await world.send("GET", "/v1/queues/mail");
  assert.deepEqual([after.per_share, after.service_slots], [before.per_share, 3]);

  await page.goto(`${world.node.url}settings?tab=logins`);
  await button(page, "Revoke di@example.com").click();
  await button(page.getByRole("dialog"), "Revoke").click();
  await shows(page, "body", "Revoked di@example.com");
  assert.doesNotMatch((await world.asAdmin(["sign-on", "logins"])).stdout, /di@/);
  await close(page);
}

async function outages(world) {
  const page = await openAs(world, "ada", "/");
  const login = await tokenOf(page);
  await close(page);

  world.provider.stop();
  await assert.rejects(relais(world, ["login"]), /the provider isn't responding/);
  const shown = await world.asAdmin(["sign-on", "show", "-o", "json"]);
  await world.asAdmin(["sign-on", "set", "-f", "-"], shown.stdout);

  const { dispatcher } = await world.send("GET", "/v1/cluster");
  await world.act("kill", dispatcher);
  const survivor = world.nodes.find((node) => node.name !== dispatcher);
  const body = { kind: "noop", payload: {}, queue: "etl" };
  for (const token of [login, world.token]) {
    await until("a submit after the failover", () => ask(survivor, "/v1/jobs", { method: "POST", body, token }));
  }
}
