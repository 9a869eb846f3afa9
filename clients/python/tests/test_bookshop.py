"""The example project, with its web server, a worker, PostgreSQL, and the SDKs of Sentry and OpenTelemetry."""

import json
import shutil
import subprocess
import sys
import uuid
from contextlib import closing
from http.client import HTTPConnection

import pytest
from conftest import HERE, until
from postgres import Postgres
from receiver import Receiver

from relais_jobs import JobFailed, Relais

APP = "bookshop.jobs:app"
WEB_PORT = 7792
# Tasks that only the test needs.
PROBES = """
import asyncio
import os

from django.db import transaction

kept = []

@app.task
def count():
    return Order.objects.count()

@app.task
async def count_in_thread():
    return await asyncio.to_thread(Order.objects.count)

@app.task
def leave_transaction_open():
    transaction.atomic().__enter__()
    Order.objects.create()

@app.task
def crash():
    os._exit(1)

@app.task(soft_timeout=0.1)
def hang():
    time.sleep(600)

@app.task
def keep(megabytes):
    kept.append(b"x" * (megabytes << 20))
    return os.getpid()
"""


class Shop:
    def __init__(self, cluster, database, receiver):
        self.cluster = cluster
        self.database = database
        self.receiver = receiver
        self.host = cluster.hosts["n1"]
        self.client = Relais(cluster.addresses[0], retry_for=60)

        self.folder = shutil.copytree(HERE.parent / "examples/bookshop", cluster.folder / "bookshop")
        self.tasks = self.folder / "orders/tasks.py"
        self.tasks.write_text(self.tasks.read_text() + PROBES)

        # No setting of this machine may send anything to another place.
        for name in list(cluster.env):
            if name.startswith(("SENTRY_", "OTEL_", "PG")) or name.upper().endswith("_PROXY"):
                del cluster.env[name]
        cluster.env |= database.env | receiver.env
        cluster.env |= {"DJANGO_SETTINGS_MODULE": "bookshop.settings", "ALLOWED_HOSTS": self.host}

    def start(self):
        self.python("django", "migrate")
        self.cluster.worker(APP, "--concurrency", "1", "--max-tasks", "100", "--max-memory", "200MB", cwd=self.folder)
        server = [sys.executable, "-m", "django", "runserver", "--noreload", f"{self.host}:{WEB_PORT}"]
        self.cluster.workers.append(subprocess.Popen(server, cwd=self.folder, env=self.cluster.env))
        until("the web server", self.is_serving)

    def python(self, *arguments):
        subprocess.run([sys.executable, "-m", *arguments], cwd=self.folder, env=self.cluster.env, check=True)

    def is_serving(self):
        try:
            return self.request("GET", f"/orders/{uuid.uuid4()}")
        except ConnectionRefusedError:
            return False

    def request(self, method, path, body=None):
        with closing(HTTPConnection(self.host, WEB_PORT, timeout=90)) as connection:
            connection.request(method, path, body, {"Content-Type": "application/json"})
            return connection.getresponse().read()

    def order(self, card, copies=3):
        lines = [{"price": "0.10", "copies": copies}, {"price": "19.99", "copies": 1}]
        basket = {"lines": lines, "card": card, "delivery": "2031-03-01", "language": "de"}
        return json.loads(self.request("POST", "/orders", json.dumps(basket)))

    def listed(self, collection):
        return self.client.transport.send("GET", collection)[collection]

    def await_jobs(self):
        until("the end of all jobs", lambda: all(job["finished_at"] for job in self.listed("jobs")))

    def call(self, task, *args):
        return self.client.call(f"orders.tasks.{task}", args).result(90)


@pytest.fixture(scope="module")
def shop(cluster):
    with closing(Postgres(cluster.hosts["n1"])) as database, closing(Receiver()) as receiver:
        shop = Shop(cluster, database, receiver)
        shop.start()
        yield shop
        cluster.stop_workers()


def test_an_order_passes_all_its_tasks(shop):
    order = shop.order("busy")
    shop.await_jobs()

    assert json.loads(shop.request("GET", f"/orders/{order['id']}")) == {
        "total": "20.29",
        "payment": "paid after 2 retries",
        "confirmation": "1. März 2031",
        "recommendation": "the bestseller",
    }
    confirm = next(job for job in shop.listed("jobs") if job["name"] == "orders.tasks.confirm")
    assert confirm["retry"]["max_attempts"] == 4
    assert confirm["timeout"] == "2m"


def test_an_order_that_is_rolled_back_submits_nothing(shop):
    before = len(shop.listed("jobs"))
    assert shop.order("good", copies=101) == {"error": "out of stock"}
    assert len(shop.listed("jobs")) == before


def test_a_refused_card_gives_one_error_and_one_connected_trace(shop):
    shop.order("stolen")
    shop.await_jobs()
    [job] = [job for job in shop.listed("jobs") if job["state"] == "failed"]
    assert [attempt["outcome"] for attempt in job["attempts"]].count("failed") == 1

    def trace():
        trace_id = bytes.fromhex(job["metadata"]["traceparent"].split("-")[1])
        return {span.span_id: span for span in shop.receiver.spans if span.trace_id == trace_id}

    tasks = [f"orders.tasks.{name}" for name in ("price", "price", "bill", "charge", "confirm", "recommend")]
    edges = [("POST /orders", f"submit {task}") for task in tasks]
    edges += [(f"submit {task}", f"run {task}") for task in tasks]
    until("the spans of OpenTelemetry", lambda: len(trace()) > len(edges))
    spans = trace()
    found = [(spans[span.parent_span_id].name, span.name) for span in spans.values() if span.parent_span_id]
    assert sorted(found) == sorted(edges)
    assert [span.name for span in spans.values() if span.status.message] == ["run orders.tasks.charge"]

    error = until("the error in Sentry", lambda: shop.receiver.sentry_errors)[0]
    assert error["exception"]["values"][-1]["value"] == "the bank declined the payment of 20.29"
    assert error["tags"]["relais.job"] == job["id"]

    def is_connected_in_sentry():
        trace_id = error["contexts"]["trace"]["trace_id"]
        spans = {span["span_id"]: span for span in shop.receiver.sentry_spans if span["trace_id"] == trace_id}
        roots = [span["name"] for span in spans.values() if span.get("parent_span_id") not in spans]
        return roots == ["/orders"] and {span["name"] for span in spans.values()} >= set(tasks)

    until("the spans of Sentry", is_connected_in_sentry)
    assert shop.receiver.sentry_errors == [error]


@pytest.mark.parametrize("task", ["hang", "crash"])
def test_sentry_hears_of_a_task_that_costs_its_process(shop, task):
    job = shop.client.call(f"orders.tasks.{task}")
    until("the error", lambda: job.id in json.dumps(shop.receiver.sentry_errors))


def test_no_task_fails_after_a_restart_of_the_database(shop):
    def counts():
        return [shop.call(task) for task in ("count", "count_unpaid", "count_in_thread")]

    before = counts()
    shop.database.stop()
    shop.database.start()
    assert counts() == before


def test_an_open_transaction_does_not_reach_the_next_task(shop):
    before = shop.call("count")
    with pytest.raises(JobFailed, match="rolled back"):
        shop.call("leave_transaction_open")
    assert shop.call("count") == before


def test_a_process_that_has_grown_is_replaced(shop):
    first = shop.call("keep", 0)
    assert shop.call("keep", 200) == first
    assert shop.call("keep", 0) != first


def test_a_schedule_comes_and_goes_with_its_task(shop):
    shop.python("relais_jobs", "apply", APP, "--project", "bookshop")
    [schedule] = shop.listed("schedules")
    shop.cluster.relais("schedules", "trigger", schedule["name"])
    job = next(job for job in shop.listed("jobs") if job["schedule"])
    assert job["queue"] == "reports"
    assert shop.client.job(job["id"]).result(90) == shop.call("count_unpaid")

    shop.tasks.write_text(shop.tasks.read_text().partition("@app.task(schedule=")[0])
    shop.python("relais_jobs", "apply", APP, "--project", "bookshop")
    assert shop.listed("schedules") == []
