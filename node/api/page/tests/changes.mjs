// Data changes while a list or a form is open, and responses get lost. Only what the user saw is acted on.
import assert from "node:assert/strict";
import { createHash } from "node:crypto";
import { ask, LIMIT_MS, quiet, until } from "./common.mjs";

const KEY = "-----BEGIN KEY-----\nfirst\nsecond\n-----END KEY-----\n";

async function selectionFollowsTheList({ page, send, open, button, dialog }) {
  const failing = (name, times) => ({ kind: "noop", name, queue: "flaky", payload: { fail_times: times } });
  const healing = await send("POST", "/v1/jobs?wait=60s", failing("healing", 1));
  const hopeless = await send("POST", "/v1/jobs?wait=60s", failing("hopeless", 9));
  await open("/jobs?state=failed&queue=flaky");
  await page.getByLabel("Select hopeless").waitFor();
  await page.getByLabel("Select all loaded jobs").check();

  await send("POST", `/v1/jobs/${healing.id}:retry`);
  await page.getByText("1 job selected").waitFor();
  await button("Delete…").click();
  assert.match(await dialog.innerText(), /hopeless/);
  await button("Delete 1 job").click();

  await page.getByText("1 job deleted").waitFor();
  const { jobs } = await send("GET", "/v1/jobs?queue=flaky");
  assert.deepEqual(
    jobs.map((job) => job.id),
    [healing.id],
    `only ${hopeless.id} is gone`,
  );
}

async function bulkActionsKeepToTheirJobs({ page, send, open, button }) {
  const waiting = (name) => send("POST", "/v1/jobs", { kind: "external", name, queue: "mail", payload: {} });
  await waiting("seen");
  await open("/jobs?queue=mail&since=90 minutes");
  await button("Cancel all…").click();
  await button("Cancel 1 job").waitFor();

  await waiting("unseen");
  await button("Cancel 1 job").click();
  await page.getByText("1 job cancelled").waitFor();
  const { jobs } = await send("GET", "/v1/jobs?queue=mail");
  assert.deepEqual(
    jobs.map((job) => `${job.name} ${job.state}`),
    ["unseen queued", "seen cancelled"],
  );
}

async function scrolledRowsStayLive({ page, send, open }) {
  const spec = (number) => ({ kind: "external", name: `row-${number}`, queue: "long", payload: {} });
  const { results } = await send("POST", "/v1/jobs:batch", [...Array(80).keys()].map(spec));
  await open("/jobs?queue=long");
  await page.getByText("80 shown").scrollIntoViewIfNeeded();

  const row = page.getByRole("row").filter({ has: page.getByLabel("Select row-0") });
  await row.getByText("queued").waitFor();
  await send("POST", `/v1/jobs/${results[0].id}:cancel`);
  await row.getByText("cancelled").waitFor();
}

async function formsKeepToTheirObject({ page, send, open, button, dialog, node }) {
  const channel = (path) => ({ type: "webhook", url: new URL(path, node.url).href });
  await send("PUT", "/v1/secrets/hook", { value: new URL("/secret", node.url).href });
  await send("PUT", "/v1/channels/team-a", channel("/a"));
  await send("PUT", "/v1/channels/team-b", { type: "webhook", url: { secret: "hook" }, queues: ["b"] });
  await open("/settings?tab=channels");
  await button("Edit team-b").click();
  await dialog.getByLabel("Queues").fill("");

  // The list fails once, and then gains a row above the edited one.
  await page.route("**/v1/channels", (route) => route.fulfill({ status: 500 }), { times: 1 });
  await page.getByText("responded with 500").waitFor();
  await send("PUT", "/v1/channels/alpha", channel("/alpha"));
  await page.getByRole("rowheader", { name: "alpha", includeHidden: true }).waitFor({ state: "attached" });
  await button("Save").click();
  await page.getByText("Saved team-b").waitFor();

  const [a, b] = [await send("GET", "/v1/channels/team-a"), await send("GET", "/v1/channels/team-b")];
  assert.deepEqual([a.version, b.url, b.queues], [1, { secret: "hook" }, ["*"]]);

  await button("Edit team-a").click();
  await send("PUT", "/v1/channels/team-a", channel("/by-a-colleague"));
  await button("Save").click();
  await dialog.getByText("Someone changed").waitFor();
  assert.equal((await send("GET", "/v1/channels/team-a")).version, 2);
}

async function aKeyKeepsItsLines({ page, send, open, button, dialog }) {
  await send("PUT", "/v1/secrets/key", { value: "an old key" });
  await open("/settings?tab=secrets");
  await button("Change key").click();
  await dialog.getByLabel("New value").fill(KEY);
  await button("Change").click();
  await page.getByText("Changed key").waitFor();

  const payload = { command: ["sha256sum"], stdin: { secret: "key" } };
  const job = await send("POST", "/v1/jobs?wait=60s", { kind: "exec", payload });
  assert.match(job.attempts[0].output_tail, new RegExp(createHash("sha256").update(KEY).digest("hex")));
}

async function schedulesNoticeAColleague({ page, send, open, button }) {
  const payload = { command: ["sh", "-c", "echo old"], env: { NOTE: "two\nlines" } };
  const job = { kind: "exec", payload, retry: { max_attempts: 3, jitter: "none" }, metadata: { owner: "ops" } };
  const before = await send("PUT", "/v1/schedules/nightly", { cron: "0 3 1 1 *", job });
  await open("/schedules");
  await button("Edit nightly").click();
  await page.getByLabel("Timeout").fill("soon");
  await button("Save schedule").click();
  await page.locator("#error-timeout").waitFor();

  // The API knows more ways to write a duration than the browser should.
  await page.getByLabel("Timeout").fill("2 hours");
  await button("Save schedule").click();
  await page.getByText("Saved nightly").waitFor();
  assert.deepEqual((await send("GET", "/v1/schedules/nightly")).job, { ...before.job, timeout: "2h" });

  await button("Edit nightly").click();
  await page.getByLabel("Timeout").waitFor();
  await send("PATCH", "/v1/schedules/nightly", { job: { payload: { command: ["true"] } } });
  await button("Save schedule").click();
  await page.getByText("Someone changed nightly").waitFor();

  await send("DELETE", "/v1/schedules/nightly");
  await button("Save schedule").click();
  await page.getByText("Someone deleted nightly").waitFor();
  await page.goBack();
  await page.getByText("No schedules yet").waitFor();
}

async function lostResponsesStartNothingTwice({ page, send, open, button, dialog }) {
  const clickTwice = async (pattern, target) => {
    await page.route(pattern, (route) => route.fetch().then(() => route.abort()), { times: 1 });
    await target.click();
    await page.getByText("won't start twice").waitFor();
    await target.click();
  };
  const countOf = async (filter) => (await send("GET", `/v1/jobs:count?${filter}`)).total;

  await open("/submit");
  await page.getByLabel("Shell command").fill("true");
  await page.getByLabel("Name", { exact: true }).fill("once");
  await clickTwice("**/v1/jobs", button("Submit job"));
  await page.getByText("already submitted").waitFor();
  assert.equal(await countOf("name_is=once"), 1);

  await send("PUT", "/v1/schedules/yearly", { cron: "0 3 1 1 *", job: { kind: "noop", payload: {} } });
  await open("/schedules");
  await button("Run now: yearly").click();
  await clickTwice("**/*:trigger", dialog.getByRole("button", { name: "Run now" }));
  await page.getByText("Started yearly").waitFor();
  assert.equal(await countOf("schedule=yearly"), 1);

  const on = { schedule: { cron: "30 2 4 1 *", time_zone: "Asia/Tokyo" } };
  await send("PUT", "/v1/workflows/tokyo", { on, steps: { only: { run: "true" } } });
  await open("/workflows/tokyo");
  await button("Start: tokyo").click();
  await dialog.getByLabel("Run date").fill("2021-01-04");
  await clickTwice("**/*:run", button("Start"));
  await page.locator("#run-state").waitFor();

  // The API, not the browser, turns the date into that day's scheduled time.
  const { runs } = await send("GET", "/v1/runs:history?workflow=tokyo");
  assert.deepEqual(
    runs.map((run) => run.local_time),
    ["2021-01-04 02:30 Asia/Tokyo"],
  );
}

async function logsShowVisibleText({ page, send, open, button }) {
  const script = String.raw`printf 'try %s\n\033[38;5;196mdisk \033[1mfull\nstill red\033[0m\n' $RELAIS_ATTEMPT; echo fatal >&2; exit 1`;
  const job = await send("POST", "/v1/jobs?wait=60s", { kind: "exec", payload: { command: ["sh", "-c", script] } });
  assert.match(job.attempts[0].output_tail, /^try 1.*fatal\n$/s);

  await open(`/jobs/${job.id}`);
  await page.locator(".ansi-red", { hasText: "still red" }).waitFor();
  await page.getByLabel("Search the output").fill("196m");
  await page.getByText("No matches").waitFor();
  await page.getByLabel("Search the output").fill("disk full");
  await page.getByText("1 of 1", { exact: true }).waitFor();
  assert.deepEqual(await page.locator(".log mark").allInnerTexts(), ["disk ", "full"]);

  await button("Retry").click();
  await page.keyboard.press("Enter");
  await page.locator(".log").getByText("try 2").waitFor();

  assert.deepEqual((await send("GET", "/v1/logs:search?pattern=196m")).matches, []);
  await open("/output?pattern=disk+full");
  await page.getByRole("link", { name: "stdout:2" }).first().click();
  assert.equal(await page.locator(".log-line.goal .log-text").innerText(), "disk full");
}

async function runsShowTheirPast({ page, send, open, button, dialog }) {
  const steps = { load: { run: 'echo "job $RELAIS_JOB_ID"' }, check: { needs: ["load"], approval: { text: "Go?" } } };
  await send("PUT", "/v1/workflows/review", { steps });
  const { id } = await send("POST", "/v1/workflows/review:run");
  await open("/alerts");
  await page.getByRole("button", { name: /^Reject: / }).click();
  await button("Reject").click();

  const rejected = await send("GET", `/v1/runs/${id}?wait=60s`);
  await open("/runs?workflow=review");
  await button("Retry all failed…").click();
  await page.getByText("No matching runs can be retried").waitFor();

  await send("POST", `/v1/runs/${id}:retry`, { from: "load" });
  await until("the second question", async () => (await send("GET", `/v1/runs/${id}`)).steps.check.state === "waiting");
  await open(`/runs/${id}?step=load`);
  await page.getByLabel("Output from").selectOption("earlier try 1");
  await page.locator(".log").getByText(rejected.steps.load.job).waitFor();

  await open(`/runs/${id}?step=check`);
  await button("Approve").click();
  await dialog.getByLabel("Comment").fill("looks right");
  await page.keyboard.press("Enter");
  await page.locator("#approver", { hasText: "looks right" }).waitFor();
}

async function dialogsNoticeAColleague({ page, send, open, button, dialog }) {
  const steps = { sum: { run: "true" }, sign: { needs: ["sum"], approval: { text: "Pay it?" } } };
  await send("PUT", "/v1/workflows/pay", { steps });
  const { id } = await send("POST", "/v1/workflows/pay:run");
  const question = async () => (await send("GET", `/v1/runs/${id}`)).steps.sign;
  await open(`/runs/${id}?step=sign`);
  await button("Approve").click();
  await send("POST", `/v1/runs/${id}:cancel`);
  await send("GET", `/v1/runs/${id}?wait=60s`);
  await send("POST", `/v1/runs/${id}:retry`, { from: "sum" });
  await until("the second question", async () => (await question()).state === "waiting");
  await page.keyboard.press("Enter");
  await dialog.getByText("may ask a different question").waitFor();
  assert.equal((await question()).state, "waiting");

  const start = () => send("POST", "/v1/workflows/nightly-load:run?wait=60s", { time: "2021-01-05" });
  await send("PUT", "/v1/workflows/nightly-load", { steps: { load: { run: "false" } } });
  const failed = await start();
  await send("PUT", "/v1/workflows/nightly-load", { steps: { load: { run: "true" } } });
  await open(`/runs/${failed.id}`);
  await page
    .getByRole("button", { name: /^Retry( run)?…?$/ })
    .first()
    .click();
  await dialog.getByLabel("Steps that will run").waitFor();
  await start();
  await dialog.getByRole("button", { name: "Retry run" }).click();
  await dialog.getByText("The plan changed").waitFor();
  assert.equal((await send("GET", `/v1/runs/${failed.id}`)).state, "failed");

  const waiting = () => send("POST", "/v1/jobs", { kind: "external", queue: "etl", payload: {} });
  await waiting();
  await open("/queues");
  await button("Purge etl").click();
  await button("Cancel 1 job").waitFor();
  const unseen = await waiting();
  await button("Cancel 1 job").click();
  await page.getByText("1 job cancelled").waitFor();
  assert.equal((await send("GET", `/v1/jobs/${unseen.id}`)).state, "queued");
}

async function formsOutlastANodeThatHangs({ page, open, button, dialog }) {
  await open("/settings?tab=secrets");
  await button("Change key").click();
  await dialog.getByLabel("New value").fill("typed");

  await page.route("**/v1/**", () => undefined);
  await button("Change").click();
  await dialog.getByText("isn't responding").waitFor();
  assert.equal(await dialog.getByLabel("New value").inputValue(), "typed");
  await page.unroute("**/v1/**");
}

async function viewsAdmitWhatHasChanged({ page, send, open, button, dialog }) {
  await send("PUT", "/v1/services/web", { command: ["sleep", "600"] });
  await open("/services/web");
  await button("Scale web").click();
  await dialog.getByLabel("Number of instances").fill("2");
  await page.keyboard.press("Enter");
  await until("two instances", async () => (await send("GET", "/v1/services/web")).count === 2);

  await send("DELETE", "/v1/services/web");
  await page.locator("#service-state").waitFor({ state: "detached" });

  await send("PUT", "/v1/workflows/calm", { alert: { to: ["alpha"] }, steps: { only: { run: "true" } } });
  await open("/workflows/calm");
  await button("Silence…").click();
  await button("Silence").click();
  await page.getByRole("main").getByText("Silenced until").first().waitFor();
  await button("End silence").click();
  await button("Silence…").waitFor();

  await page.setViewportSize({ width: 1280, height: 800 });
  await open("/nodes");
  const fits = (table) => table.offsetWidth <= table.parentElement.clientWidth;
  assert.ok(await page.locator("table.nodes").evaluate(fits), "no button is cut off");

  await send("PATCH", "/v1/cluster/settings", { paused: true });
  await open("/queues");
  await page.getByText("cluster paused").first().waitFor();
  await page.getByRole("banner").getByText("paused").waitFor();
}

export async function changes(given) {
  const [node] = given.nodes;
  const { context, seen } = await given.watched();
  const page = await context.newPage();
  page.setDefaultTimeout(LIMIT_MS);
  const world = {
    node,
    page,
    dialog: page.getByRole("dialog"),
    send: (method, path, body) => ask(node, path, { method, body }),
    open: (path) => page.goto(new URL(path, node.url).href),
    button: (name) => page.getByRole("button", { name, exact: true }),
  };

  await selectionFollowsTheList(world);
  await bulkActionsKeepToTheirJobs(world);
  await scrolledRowsStayLive(world);
  await formsKeepToTheirObject(world);
  await aKeyKeepsItsLines(world);
  await schedulesNoticeAColleague(world);
  await lostResponsesStartNothingTwice(world);
  await logsShowVisibleText(world);
  await runsShowTheirPast(world);
  await dialogsNoticeAColleague(world);
  await formsOutlastANodeThatHangs(world);
  await viewsAdmitWhatHasChanged(world);
  quiet(seen);
}
