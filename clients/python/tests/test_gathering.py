"""Submits that share a request."""

import asyncio
import contextlib
import multiprocessing
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from conftest import Cluster, until

from relais_jobs import Relais, RequestRefused, Unreachable, gathering


class Client:
    """An app whose first submit is held back, so that the following ones gather."""

    def __init__(self, address, token=None):
        self.app = Relais(address, token, retry_for=60)
        self.echo = self.app.task(name="echo")(lambda value: value)
        self.threads = ThreadPoolExecutor(20)
        self.is_held = threading.Event()
        self.may_go = threading.Event()
        self.batches = []
        # The error that takes the place of the answer to a batch.
        self.fault = None

        self._send_once = self.app.transport.send_once
        self.app.transport.send_once = self._send
        self.threads.submit(self.echo.submit, "first")
        assert self.is_held.wait(90)

    def _send(self, method, path, body, **options):
        if not self.is_held.is_set():
            self.is_held.set()
            self.may_go.wait(90)

        answer = self._send_once(method, path, body, **options)
        if path == "jobs:batch":
            self.batches.append([result.get("id") for result in answer["results"]])
            if self.fault:
                raise self.fault
        return answer

    def await_callers(self, count):
        (gatherer,) = self.app.transport._gatherers.values()
        until("the callers", lambda: gatherer._open and len(gatherer._open.submits) == count)

    def gather(self, tasks):
        """Submits each task with its position. The first caller is the sender."""
        futures = []
        for position, task in enumerate(tasks):
            futures.append(self.threads.submit(task.submit, position))
            self.await_callers(position + 1)
        return futures

    def together(self, tasks):
        futures = self.gather(tasks)
        self.may_go.set()
        return futures


@pytest.fixture(autouse=True)
def patience(monkeypatch):
    monkeypatch.setattr(gathering, "HOLD_MAX", 600)
    monkeypatch.setattr(gathering, "SENDER_LIMIT", 600)


@pytest.fixture
def client(cluster):
    client = Client(cluster.addresses[0])
    yield client
    client.may_go.set()
    client.threads.shutdown()


def argument(job):
    return job.info()["payload"]["args"][0]


def test_each_caller_gets_its_own_job_or_error(client):
    keyed = client.echo.options(key="one key")
    futures = client.together([client.echo.options(timeout="soon"), keyed, keyed, client.echo])

    assert "/timeout" in str(futures[0].exception(60))
    assert futures[2].exception(60).problem["type"].endswith("key-reused")
    jobs = [futures[1].result(60), futures[3].result(60)]
    assert [argument(job) for job in jobs] == [1, 3]
    assert client.batches == [[None, jobs[0].id, None, jobs[1].id]]


@pytest.mark.parametrize("fault", [Unreachable("the node has died"), RequestRefused(413, {})])
def test_a_failed_batch_loses_and_doubles_no_job(client, fault):
    client.fault = fault
    futures = client.together([client.echo] * 3)
    assert [[future.result(60).id for future in futures]] == client.batches


def test_an_interrupt_hits_only_the_sender(client):
    client.fault = KeyboardInterrupt()
    sender, other = client.together([client.echo] * 2)

    assert sender.exception(60) is client.fault
    assert other.result(60).id == client.batches[0][1]
    assert argument(client.echo.submit("later")) == "later"


def test_coroutines_share_a_request_although_its_sender_is_cancelled(client):
    async def submit_three():
        calls = []
        for number in range(3):
            calls.append(asyncio.create_task(client.echo.asubmit(number)))
            await asyncio.to_thread(client.await_callers, number + 1)

        calls[0].cancel()
        client.may_go.set()
        return await asyncio.gather(*calls[1:])

    assert [job.id for job in asyncio.run(submit_three())] == client.batches[0][1:]


def test_a_request_that_hangs_does_not_hold_the_next(client, monkeypatch):
    monkeypatch.setattr(gathering, "HOLD_MAX", 0.01)
    assert argument(client.threads.submit(client.echo.submit, 5).result(60)) == 5


def test_large_jobs_and_groups_go_alone(client):
    client.threads.submit(client.echo.submit, "x" * 20_000).result(60)
    client.threads.submit(client.echo.map, [1, 2]).result(60)


@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_a_fork_does_not_wait_for_the_callers_of_its_parent(client):
    client.gather([client.echo])
    child = multiprocessing.get_context("fork").Process(target=client.echo.submit, args=[1], daemon=True)
    child.start()
    child.join(60)
    assert child.exitcode == 0


def test_a_limited_token_is_refused_only_for_the_foreign_queue(tmp_path):
    with contextlib.closing(Cluster(tmp_path, 1)) as cluster:
        cluster.env["RELAIS_TOKEN"] = cluster.relais("token", "create", "--role", "admin", "-o", "quiet").strip()
        token = cluster.relais("token", "create", "--grant", "submit:default", "-o", "quiet").strip()
        client = Client(cluster.addresses[0], token)
        foreign, own = client.together([client.echo.options(queue="payroll"), client.echo])

        assert foreign.exception(60).status == 403
        assert [[None, own.result(60).id]] == client.batches
