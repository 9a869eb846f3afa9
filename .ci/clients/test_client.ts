// Uses the generated TypeScript client as a submitter and as a worker. check.py runs it with a URL and a payload.
import assert from "node:assert/strict";
import { Configuration, JobsApi, LeasesApi } from "./index";

const queue = "typescript";

const configuration = new Configuration({ basePath: process.argv[2] });
const payload = JSON.parse(process.argv[3]);
const jobs = new JobsApi(configuration);
const leases = new LeasesApi(configuration);

async function submitLeaseAndWait() {
  const { id } = await jobs.submitJob({ jobSpec: { kind: "external", queue, payload, retry: { maxAttempts: 2 } } });
  assert.ok(id);

  const [lease] = await leases.leaseJobs({ leaseAsk: { queues: [queue], wait: "30s", lease: "5m" } });
  assert.equal(lease.job.id, id);
  const completion = { fence: lease.fence, result: { seen: lease.job.payload } };
  await leases.completeLease({ id: lease.leaseId, completion });

  const ended = await jobs.showJob({ id, wait: "30s" });
  assert.deepEqual(ended.result, { seen: payload });

  const page = await jobs.listJobs({ queue });
  assert.equal(page.jobs[0].id, id);
}

async function readEachFormOfAResponse() {
  const jobSpec = { kind: "exec", payload: { command: ["echo", "hello"] } };

  const ended = await jobs.submitJob({ jobSpec, wait: "30s" });
  assert.ok(ended.id);
  assert.equal(ended.exitCode, 0);
  assert.equal(await jobs.showLogs({ id: ended.id }), "hello\n");

  const brief = await jobs.submitJob({ jobSpec, prefer: "return=minimal" });
  assert.ok(brief.id);

  const checked = await jobs.submitJob({ jobSpec, dryRun: "true" });
  assert.ok(checked.dryRun);

  const group = await jobs.submitJob({ jobSpec: { ...jobSpec, array: { count: 2 } } });
  assert.equal(group.count, 2);
}

// Node.js exits with an error if the promise is rejected.
void submitLeaseAndWait().then(readEachFormOfAResponse);
