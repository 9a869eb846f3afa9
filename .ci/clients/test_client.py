"""Uses the generated Python client as a submitter and as a worker. check.py runs it with a URL and a payload."""

import json
import sys

import openapi_client as relais

QUEUE = "python"

client = relais.ApiClient(relais.Configuration(host=sys.argv[1]))
payload = json.loads(sys.argv[2])
jobs = relais.JobsApi(client)
leases = relais.LeasesApi(client)


def submit_lease_and_wait():
    spec = relais.JobSpec(kind="external", queue=QUEUE, payload=payload, retry=relais.RetrySpec(max_attempts=2))
    submitted = jobs.submit_job(spec)

    [lease] = leases.lease_jobs(lease_ask=relais.LeaseAsk(queues=[QUEUE], wait="30s", lease="5m"))
    assert lease.job.id == submitted.id
    completion = relais.Completion(fence=lease.fence, result={"seen": lease.job.payload})
    leases.complete_lease(lease.lease_id, completion=completion)

    ended = jobs.show_job(submitted.id, wait="30s")
    assert ended.result == {"seen": payload}, ended
    assert [job.id for job in jobs.list_jobs(queue=QUEUE).jobs] == [submitted.id]


def read_each_form_of_a_response():
    echo = {"kind": "exec", "payload": {"command": ["echo", "hello"]}}

    ended = jobs.submit_job(relais.JobSpec(**echo), wait="30s")
    assert ended.exit_code == 0, ended
    assert jobs.show_logs(ended.id) == "hello\n"

    assert jobs.submit_job(relais.JobSpec(**echo), prefer="return=minimal").id
    assert jobs.submit_job(relais.JobSpec(**echo), dry_run="true").dry_run
    assert jobs.submit_job(relais.JobSpec(**echo, array=relais.ArraySpec(count=2))).count == 2


def read_a_problem():
    try:
        jobs.submit_job(relais.JobSpec(kind="noop", payload={}, timeout="soon"))
    except relais.ApiException as refusal:
        assert refusal.data.errors[0].pointer == "/timeout", refusal
    else:
        sys.exit("An invalid job was accepted.")


submit_lease_and_wait()
read_each_form_of_a_response()
read_a_problem()
