"""Tasks stay apart from those of other namespaces, and no job harms another."""

import json
import subprocess
import time

import pytest
import tenants
from conftest import is_alive, until
from receiver import Receiver

from relais_jobs import JobFailed, Relais, RequestRefused
from relais_jobs.testing import local


@pytest.fixture
def connect(cluster, monkeypatch):
    def connect(namespace=None):
        return Relais(cluster.addresses, retry_for=60, namespace=namespace)

    monkeypatch.setattr(tenants.app, "transport", connect().transport, raising=False)
    return connect


@pytest.fixture
def channel(cluster):
    """A job outside of workflows and schedules opens an alert only if it has a channel."""
    receiver = Receiver()
    cluster.relais("channels", "set", "ops", "webhook", f"url=http://127.0.0.1:{receiver.server_port}/")
    cluster.relais("cluster", "set", "alert_to=ops")
    yield
    cluster.relais("cluster", "set", "alert_to=none")
    receiver.close()


def lines(cluster, name):
    file = cluster.folder / name
    return file.read_text().splitlines() if file.exists() else []


def outcomes(job):
    return [attempt["outcome"] for attempt in job.info()["attempts"]]


def test_a_namespace_has_its_own_workers_keys_failures_and_alerts(cluster, worker, connect, channel):
    for namespace in ("", "staging"):
        worker("tenants:app", "-c", "1", RELAIS_NAMESPACE=namespace)
    apps = {"default": connect(), "staging": connect("staging")}

    for namespace, app in apps.items():
        jobs = [app.call("tenants.where", key=f"same-{number}") for number in range(10)]
        assert {job.result(90) for job in jobs} == {namespace}
        assert app.call("tenants.where", key="same-0").id == jobs[0].id
    failed = [app.call("tenants.where", [True]) for app in apps.values()]
    until("the failures", lambda: all(job.state() == "failed" for job in failed))

    groups = json.loads(cluster.relais("failures", "--task", "tenants.where", "-o", "json"))["groups"]
    assert sorted(group.get("namespace", "") for group in groups) == ["", "staging"]
    assert cluster.relais("jobs", "--namespace", "staging", "--state", "failed", "-o", "quiet").split() == [failed[1].id]
    alerts = json.loads(cluster.relais("alerts", "-o", "json"))["alerts"]
    assert sum("tenants.where" in json.dumps(alert) for alert in alerts) == 2


def test_keys_apply_to_one_task_and_find_its_job(cluster, worker, connect):
    debounce = {"key": "user-7", "delay": "1h"}
    calls = [task.options(debounce=debounce).submit() for task in (tenants.where, tenants.echo, tenants.echo)]
    assert [job.state() for job in calls] == ["scheduled", "cancelled", "scheduled"]

    first, other = (task.options(unique="user-7", delay="1h").submit() for task in (tenants.where, tenants.echo))
    elsewhere = connect("staging").call("tenants.where", unique="user-7", delay="1h")
    assert len({first.id, other.id, elsewhere.id}) == 3
    assert tenants.where.options(unique="user-7").submit().id == first.id
    assert (tenants.where.find("user-7").id, tenants.where.find("user-8")) == (first.id, None)

    for unclear in ([], ["--task", "tenants.where"], ["--namespace", "default"]):
        with pytest.raises(subprocess.CalledProcessError):
            cluster.relais("cancel", "--unique-key", "user-7", *unclear)
    cluster.relais("cancel", "--unique-key", "user-7", "--namespace", "staging")
    assert (first.state(), elsewhere.state()) == ("scheduled", "cancelled")

    tenants.echo.find("user-7").cancel()
    assert (other.state(), tenants.echo.find("user-7")) == ("cancelled", None)

    queued = tenants.echo.submit()
    queued.reschedule(delay="1h")
    first.reschedule(delay=0.2)
    worker("tenants:app", "-c", "1")
    assert (first.result(90), queued.state()) == ("default", "scheduled")
    with pytest.raises(RequestRefused):
        first.reschedule(delay="1h")


def test_a_failure_handler_runs_once_and_only_after_a_final_failure(cluster, worker, connect, name):
    worker("tenants:app", "-c", "1")
    tenants.charge.submit("well", log=name).result(90)
    raised = tenants.charge.options(retries=1, retry_delay=0).submit("badly", log=name)
    crashed = tenants.charge.submit("crash", log=name)

    reports = until("both reports", lambda: len(lines(cluster, name)) == 2 and sorted(lines(cluster, name)))
    assert reports[0].startswith(f"{raised.id} tenants.charge failed AssertionError: card declined")
    assert reports[1].startswith(f"{crashed.id} tenants.charge failed ProcessDied")
    assert len(cluster.relais("jobs", "--task", "tenants.report", "-o", "quiet").split()) == 2


def test_a_failure_handler_runs_without_a_cluster(tmp_path, monkeypatch):
    monkeypatch.setenv("FOLDER", str(tmp_path))
    with local(tenants.app):
        tenants.charge.submit("badly", log="log")
    assert "card declined" in (tmp_path / "log").read_text()


def test_a_paused_share_holds_back_only_its_own_jobs(cluster, worker, connect):
    worker("tenants:app", "-c", "1")
    limited = tenants.call_api.options(share="acme").submit()
    until("the 429", lambda: limited.state() == "retrying")

    held, other = (tenants.echo.options(share=share).submit(share) for share in ("acme", "globex"))
    assert (other.result(90), held.state()) == ("globex", "queued")
    assert "paused until" in cluster.relais("explain", held.id)
    cluster.relais("queues", "resume", "default", "--share", "acme")
    assert held.result(90) == "acme"

    cluster.relais("queues", "pause", "default", "--share", "acme", "--for", "1s")
    assert tenants.echo.options(share="acme").submit(1).result(90) == 1


def test_only_a_success_drops_the_payload(worker, connect):
    worker("tenants:app", "-c", "1")
    done, failed = (tenants.where.options(drop_payload=True).submit(fails) for fails in (False, True))
    until("both ends", lambda: (done.state(), failed.state()) == ("succeeded", "failed"))
    assert (done.info()["payload"], done.result(), failed.info()["payload"]["args"]) == ({}, "default", [True])
    with pytest.raises(RequestRefused, match="payload was deleted"):
        connect().transport.send("POST", f"jobs/{done.id}:clone", b"{}")


@pytest.mark.parametrize("how", ["cancel", "timeout"])
def test_a_coroutine_that_does_not_stop_holds_back_only_its_own_retry(cluster, worker, connect, name, how):
    worker("tenants:app", "--grace", "0")
    signal = f"{name}.signal"
    neighbour = tenants.neighbour.submit(name, signal)
    until("the neighbour", lambda: lines(cluster, name))
    limits = {"timeout": 3, "retries": 1, "retry_delay": 0} if how == "timeout" else {}
    culprit = tenants.stubborn.options(**limits).submit(name, signal)
    pid = until("the culprit", lambda: lines(cluster, name)[1:])[0].split()[1]
    if how == "cancel":
        culprit.cancel()

    # This is well past the point at which the cluster would end an attempt that has timed out.
    time.sleep(6)
    assert tenants.neighbour.submit(f"{name}.later", name).result(90) is None
    assert (outcomes(culprit), outcomes(neighbour), is_alive(pid)) == ([None], [None], True)

    (cluster.folder / signal).touch()
    until("the end of the culprit", lambda: culprit.state() in ("cancelled", "succeeded"))
    assert outcomes(culprit) == (["cancelled"] if how == "cancel" else ["timed_out", "succeeded"])
    assert (outcomes(neighbour), is_alive(pid)) == (["succeeded"], False)


def test_a_blocked_loop_is_killed_because_its_other_coroutines_cannot_finish(cluster, worker, connect, name):
    worker("tenants:app", "--grace", "0")
    neighbour = tenants.neighbour.submit(name, f"{name}.signal")
    until("the neighbour", lambda: lines(cluster, name))
    culprit = tenants.blocker.submit(name)
    until("the blocker", lambda: "blocker" in lines(cluster, name))

    culprit.cancel()
    (cluster.folder / f"{name}.signal").touch()
    assert (neighbour.result(90), culprit.state()) == (None, "cancelled")


def test_only_the_coroutine_that_crashes_its_process_fails(cluster, worker, connect, name):
    worker("tenants:app")
    neighbours = [tenants.neighbour.submit(name, f"{name}.signal") for _ in range(8)]
    until("the neighbours", lambda: len(lines(cluster, name)) == 8)

    with pytest.raises(JobFailed, match="ProcessDied"):
        tenants.crasher.submit().result(120)
    (cluster.folder / f"{name}.signal").touch()
    for job in neighbours:
        job.result(90)
        assert "lost" in outcomes(job) and "failed" not in outcomes(job)
