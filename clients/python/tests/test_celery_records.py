"""The jobs that only hold data of Celery. The test itself is their worker, so it decides when they end."""

from concurrent.futures import ThreadPoolExecutor

from bakery import app
from celery_helpers import WAIT, jobs_of
from conftest import until

from relais_jobs.celery.records import RECORD_TASK
from relais_jobs.values import encode


def test_a_result_is_forgotten_while_a_worker_holds_its_record(celery_client, name):
    app.backend.store_result(name, "warm", "SUCCESS")
    result = app.AsyncResult(name)
    (record,) = jobs_of(result)

    request = {"worker": "slow", "queues": [record["queue"]], "tasks": [RECORD_TASK], "wait": "30s"}
    (lease,) = celery_client.transport.send("POST", "leases", encode(request), wait=30)

    with ThreadPoolExecutor() as threads:
        forgetting = threads.submit(result.forget)
        until("the cancel", lambda: celery_client.job(record["id"]).info()["cancel_requested"])
        celery_client.transport.send("POST", f"leases/{lease['lease_id']}:complete", b"{}")
        forgetting.result(WAIT)

    assert not jobs_of(result)
    assert result.state == "PENDING"
