// Work with the page: selected jobs, exact numbers, schedules, queues with jobs that can't run, failed jobs on the
// home page, a job that is started early, the history, many queues, and a node that is removed.
import assert from "node:assert/strict";
import { ask, axe, harmless, isLive, quiet, until } from "./common.mjs";

export async function manage(given) {
  const { context, seen } = await given.watched();
  const page = await context.newPage();
  await selected(given, page);
  await exact(given, page);
  await copied(given, page);
  await grace(given, page);
  await scheduled(given, page);
  await stuck(given, page);
  await failed(given, page);
  await startedEarly(given, page);
  await unknownOutcome(given, page);
  await recorded(given, page);
  await many(given, page);
  await removed(given, page);
  harmless();
  quiet(seen);
  await context.close();
}

async function open(given, page, path) {
  await page.goto(new URL(path, given.nodes[0].url).href);
  await until(`${path} to be live`, () => isLive(page));
}

/** Chooses an action in the page, and confirms it. */
async function confirm(page, action, title) {
  await page.getByRole("button", { name: action, exact: true }).click();
  await until(`the question ${title}`, async () => (await page.innerText("dialog h2")) === title);
  await page
    .locator("dialog")
    .getByRole("button", { name: title.slice(0, -1), exact: true })
    .click();
}

async function selected(given, page) {
  const job = (number) => ({
    kind: "exec",
    name: `pick-${number}`,
    labels: { team: "Data" },
    payload: { command: ["false", "needle"] },
  });
  await ask(given.nodes[0], "/v1/jobs:batch", { method: "POST", body: [1, 2, 3].map(job) });
  const attempts = async () => {
    const { jobs } = await ask(given.nodes[0], "/v1/jobs?state=failed&name=pick-");
    return jobs
      .map((one) => `${one.name} ${one.attempts.length}`)
      .sort()
      .join(", ");
  };
  await until("three failed jobs", async () => (await attempts()) === "pick-1 1, pick-2 1, pick-3 1");
  for (const search of ["PICK-", "false needle", "team=data"]) {
    await open(given, page, `/jobs?search=${encodeURIComponent(search)}`);
    await until(`the jobs that ${search} finds`, async () => (await page.locator("[data-row]").count()) === 3);
  }
  for (const number of [1, 2]) await page.getByLabel(`Select pick-${number}`).check();
  await until("the selection", async () => (await page.innerText("#selection")).startsWith("2 jobs selected"));
  await axe(page, "selected jobs");
  await page.screenshot({ path: `${given.out}/selected.png` });
  await confirm(page, "Retry…", "Retry 2 jobs?");
  await until("second attempts of two jobs", async () => (await attempts()) === "pick-1 2, pick-2 2, pick-3 1");
  await page.getByLabel("Select pick-3").check();
  await confirm(page, "Delete…", "Delete 1 job?");
  await until("two jobs", async () => (await page.locator("[data-row]").count()) === 2);
}

/** Large numbers keep their digits in the form, the commands and the views. */
async function exact(given, page) {
  await open(given, page, "/submit");
  await page.getByLabel("Kind", { exact: true }).selectOption("external");
  await page.getByLabel("Payload (JSON)").fill('{"z": 899999999999999990, "a": [1.10, 12345678901234567890]}');
  assert.match(await page.innerText(".command pre"), /899999999999999990.*12345678901234567890/s);
  await page.getByRole("button", { name: "Submit job" }).click();
  const shown = await until("the payload", async () =>
    (await page.innerText("[aria-labelledby=payload] pre")).replace(/\s/g, ""),
  );
  assert.equal(shown, '{"z":899999999999999990,"a":[1.10,12345678901234567890]}');
  const id = new URL(page.url()).pathname.split("/").at(-1);
  const stored = await (await fetch(new URL(`/v1/jobs/${id}`, given.nodes[0].url))).text();
  assert.match(stored, /"payload":\{"z": ?899999999999999990, ?"a": ?\[1\.10, ?12345678901234567890\]\}/);
  await page.getByRole("link", { name: "Clone", exact: true }).click();
  await until("the payload in the form", async () =>
    (await page.inputValue("#field-payload")).includes("899999999999999990"),
  );
  await ask(given.nodes[0], `/v1/jobs/${id}:cancel`, { method: "POST" });
}

/** A clone has what the form has no field for, and its hidden values. */
async function copied(given, page) {
  const payload = { command: ["sh", "x.sh"], env: { A: "hush" } };
  const body = {
    kind: "exec",
    delay: "1h",
    payload,
    files: [{ path: "x.sh", content: 'test "$A" = hush' }],
    concurrency: { key: "db", limit: 1 },
  };
  const { id } = await ask(given.nodes[0], "/v1/jobs", { method: "POST", body });
  await open(given, page, `/submit?like=${id}`);
  await until("the command in the form", async () => (await page.inputValue("#field-command")) === "sh x.sh");
  await axe(page, "the clone of a job");
  await page.getByLabel("Command and arguments").fill("sh -e x.sh");
  await page.getByRole("button", { name: "Submit job" }).click();
  const made = await until("the clone", async () => /\/jobs\/(.+)$/.exec(page.url())?.[1]);
  const clone = await ask(given.nodes[0], `/v1/jobs/${made}?wait=60s`);
  assert.deepEqual(
    [clone.state, clone.payload.command, clone.concurrency],
    ["succeeded", ["sh", "-e", "x.sh"], body.concurrency],
  );
  await ask(given.nodes[0], `/v1/jobs/${id}:cancel`, { method: "POST" });
}

/** A job shows its grace period. Its clone can have a kind that allows none. */
async function grace(given, page) {
  const body = { kind: "exec", delay: "1h", grace: "45s", payload: { command: ["true"] } };
  const { id } = await ask(given.nodes[0], "/v1/jobs", { method: "POST", body });
  await open(given, page, `/submit?like=${id}`);
  await until("the command in the form", async () => (await page.inputValue("#field-command")) === "true");
  await page.getByLabel("Kind", { exact: true }).selectOption("noop");
  await page.getByRole("button", { name: "Submit job" }).click();
  const made = await until("the clone", async () => /\/jobs\/(.+)$/.exec(page.url())?.[1]);
  const clone = await ask(given.nodes[0], `/v1/jobs/${made}?wait=60s`);
  assert.deepEqual([clone.state, clone.kind, clone.grace], ["succeeded", "noop", null]);
  await open(given, page, `/jobs/${id}`);
  assert.match(await page.innerText(".facts"), /Grace period\s+45s/i);
  assert.match(await page.innerText(".events li:last-child span"), /^scheduled due in /);
  await ask(given.nodes[0], `/v1/jobs/${id}:cancel`, { method: "POST" });
}

async function scheduled(given, page) {
  const words = {
    description: "The words of the API",
    next: ["2030-01-01T00:00:00.000Z"],
    warnings: [{ pointer: "/cron", detail: "A warning of the API" }],
  };
  await page.route("**/v1/schedules:preview", (route) => route.fulfill({ json: words }));
  await open(given, page, "/schedules");
  await page.getByRole("button", { name: "New schedule" }).click();
  await page.getByLabel("Schedule name").fill("by-hand");
  await page.getByLabel("Cron expression").fill("30 2 * * *");
  await until("the words of the API", async () =>
    /The words of the API\s+A warning of the API/.test(await page.innerText("#preview")),
  );
  await axe(page, "a new schedule");
  await page.screenshot({ path: `${given.out}/schedule-form.png`, fullPage: true });
  await page.getByLabel("Shell command").fill("echo 1");
  await page.getByLabel("Cron expression").fill("61 * * * *");
  await page.getByRole("button", { name: "Save schedule" }).click();
  await until(
    "the error beside the field",
    async () => (await page.getAttribute("#schedule-cron", "aria-invalid")) === "true",
  );
  await page.getByLabel("Cron expression").fill("30 2 * * *");
  await page.getByRole("button", { name: "Save schedule" }).click();
  await until("the schedule in the list", async () => (await page.locator("#schedule-by-hand").count()) === 1);
  assert.deepEqual((await ask(given.nodes[0], "/v1/schedules/by-hand")).job.payload, {
    command: ["sh", "-c", "echo 1"],
  });
  await page.getByRole("button", { name: "Edit by-hand" }).click();
  assert.equal(await page.getByLabel("Shell command").inputValue(), "echo 1");
  await page.getByRole("button", { name: "Edit as JSON" }).click();
  const job = page.getByLabel("Job (JSON)");
  await until("the job as JSON", async () => (await job.inputValue()).includes("echo 1"));
  await job.fill('{"kind": "external", "payload": {"n": 899999999999999990}}');
  await page.getByLabel("Missed runs").selectOption("once");
  await page.getByLabel("Cron expression").fill("");
  await page.getByLabel("Or an interval").fill("90m");
  await page.getByLabel("Skip these dates").fill("12-25, 12-26");
  await page.getByRole("button", { name: "Save schedule" }).click();
  await until("the change", async () =>
    (await (await fetch(new URL("/v1/schedules/by-hand", given.nodes[0].url))).text()).includes("899999999999999990"),
  );
  const { missed, every, skip_dates } = await ask(given.nodes[0], "/v1/schedules/by-hand");
  assert.deepEqual([missed, every, skip_dates], ["once", "1h30m", ["12-25", "12-26"]]);
  await page.getByRole("button", { name: "by-hand", exact: true }).click();
  await page.getByRole("button", { name: "Delete by-hand" }).click();
  await page.locator("dialog").getByRole("button", { name: "Delete schedule" }).click();
  await until("the end of the schedule", async () =>
    (await ask(given.nodes[0], "/v1/schedules")).schedules.every((one) => one.name !== "by-hand"),
  );
}

async function stuck(given, page) {
  const { id } = await ask(given.nodes[0], "/v1/jobs", {
    method: "POST",
    body: { kind: "noop", queue: "huge", payload: {}, requires: { memory: "900TiB" } },
  });
  for (const path of ["/queues", "/"]) {
    await open(given, page, path);
    await until(`the reason on ${path}`, async () =>
      /no online node has 900 TiB of memory/.test(await page.innerText("#main")),
    );
  }
  await ask(given.nodes[0], `/v1/jobs/${id}:cancel`, { method: "POST" });
  await until("the end of the warning", async () => !(await page.innerText("#main")).includes("no online node has"));
}

async function failed(given, page) {
  await ask(given.nodes[0], "/v1/jobs?wait=60s", {
    method: "POST",
    body: { kind: "exec", payload: { command: ["false"] } },
  });
  const { groups } = await ask(given.nodes[0], "/v1/jobs:count");
  await page.getByRole("link", { name: `${groups.failed} jobs failed in the last 24 hours` }).click();
  await page.locator(".failure-groups").waitFor();
}

async function startedEarly(given, page) {
  const { id } = await ask(given.nodes[0], "/v1/jobs", {
    method: "POST",
    body: { kind: "noop", payload: {}, delay: "24h" },
  });
  await open(given, page, `/jobs/${id}`);
  await page.getByRole("button", { name: "Priority…" }).click();
  await page.getByLabel("Priority (0–100").fill("90");
  await page.getByRole("button", { name: "Change priority" }).click();
  await until("the new priority", async () => /Priority\s+90/.test(await page.innerText(".facts")));

  await page.getByRole("button", { name: "Start now" }).click();
  await page.locator("#job-state[data-state=succeeded]").waitFor();
}

/** A retry of a job that may have done its work warns, and the late result of its worker still counts. */
async function unknownOutcome(given, page) {
  const post = (path, body) => ask(given.nodes[0], path, { method: "POST", body });
  const payment = { kind: "external", name: "payment", queue: "payments", payload: {}, retry: { on_lost: "fail" } };
  const { id } = await post("/v1/jobs", payment);
  const [lease] = await post("/v1/leases", { queues: ["payments"], lease: "3s", wait: "10s" });
  const warns = async () => (await page.innerText("dialog")).includes("may repeat work that was already done");

  await open(given, page, "/jobs?state=failed&name=payment");
  await page.getByLabel("Select payment").check();
  await page.getByRole("button", { name: "Retry…", exact: true }).click();
  await until("a warning for the selection", warns);

  await open(given, page, `/jobs/${id}`);
  await until("the unknown outcome", async () => (await page.innerText("main")).includes("outcome unknown"));
  await page.getByRole("button", { name: "Retry", exact: true }).click();
  await until("a warning for the job", warns);

  await post(`/v1/leases/${lease.lease_id}:complete`, {});
  await page.locator("#job-state[data-state=succeeded]").waitFor();
}

async function recorded(given, page) {
  const submitted = await until("submitted jobs in the history", async () => {
    const history = await ask(given.nodes[1], `/v1/history?range=10m&node=${given.nodes[0].name}`);
    assert.equal(history.recorded_by, given.nodes[1].name);
    const sum = (all) => all.reduce((one, other) => one + other, 0);
    return (
      sum(history.submitted) > 0 &&
      sum(history.failed) > 0 &&
      history.node.cpu_percent.length === history.at.length &&
      sum(history.submitted)
    );
  });
  await open(given, page, "/cluster");
  await until("the charts", async () => (await page.locator("#main .uplot").count()) >= 3);
  await page.screenshot({ path: `${given.out}/history.png`, fullPage: true });
  given.say(`the history has ${submitted} submitted jobs`);
}

/** Of many queues, the page asks only for some. */
async function many(given, page) {
  const jobs = Array.from({ length: 1_000 }, (_, number) => ({
    kind: "noop",
    queue: `many-${number}`,
    payload: {},
    delay: "24h",
  }));
  await ask(given.nodes[0], "/v1/jobs:batch", { method: "POST", body: jobs });
  const rows = [];
  page.on("response", async (answer) => {
    if (new URL(answer.url()).pathname === "/v1/queues")
      rows.push((await answer.json().catch(() => ({ queues: [] }))).queues.length);
  });
  await open(given, page, "/queues");
  await until("some of the queues", async () => /100 of 1,0\d\d queues/.test(await page.innerText("#main")));
  await page.getByLabel("Name contains").fill("many-99");
  await until("the queues that match", async () => (await page.locator("tbody tr").count()) === 11);
  assert.ok(rows.length > 0 && rows.every((count) => count <= 100), `queues in each response: ${rows}`);
}

/** A node is removed on its own page, after a question. */
async function removed(given, page) {
  const { name } = given.nodes[2];
  await open(given, page, `/nodes/${name}`);
  const button = page.getByRole("button", { name: "Remove…" });
  await button.click();
  await until("the question", async () =>
    (await page.innerText("dialog")).includes("To let jobs finish, drain it first"),
  );
  await axe(page, "the question before a removal");
  await page.screenshot({ path: `${given.out}/remove.png` });
  await page.getByRole("button", { name: "Cancel", exact: true }).click();
  assert.equal((await ask(given.nodes[0], "/v1/nodes")).nodes.length, 3, "nothing happens without a yes");
  await button.click();
  await page.locator("dialog").getByRole("button", { name: "Remove node", exact: true }).click();
  await until("the list without the node", async () => (await page.locator("tr[data-node]").count()) === 2);
  assert.equal(new URL(page.url()).pathname, "/nodes");
  assert.ok((await ask(given.nodes[0], "/v1/nodes")).nodes.every((one) => one.name !== name));
}
