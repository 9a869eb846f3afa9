"""Workers that are stopped, killed, frozen or cut off."""

import json
import signal
import subprocess
import sys
import time

import pytest
from conftest import HERE, is_alive, until
from shop import add, hang

from relais_jobs.worker.guard import Guard


def started(job):
    """Returns the process of the task, and the program that it has started."""
    return [int(pid) for pid in until("progress", lambda: job.info()["progress"]).split()]


def test_sigterm_lets_a_running_task_finish(cluster, worker):
    process, job = worker("shop:app", "--concurrency", "1"), hang.submit("gate")
    child, _ = started(job)
    subprocess.run(["kill", str(process.pid), str(child)], check=True)
    later = add.submit(1)
    (cluster.folder / "gate").touch()
    assert (process.wait(60), job.result(60)) == (0, "done")
    later.cancel()


def test_the_task_of_a_killed_worker_is_dead_before_its_next_attempt(worker):
    process, job = worker("shop:app", "--concurrency", "1", "--lease", "5"), hang.submit("never")
    pids = started(job)
    process.kill()
    until("the end of the lease", lambda: job.state() == "queued")
    assert not any(is_alive(pid) for pid in pids)
    job.cancel()


def test_the_task_of_a_frozen_worker_is_dead_before_its_next_attempt(cluster, worker, name):
    process, job = worker("shop:app", "--concurrency", "1", "--lease", "5"), hang.submit(name)
    pids = started(job)
    process.send_signal(signal.SIGSTOP)
    until("the end of the lease", lambda: job.state() == "queued")
    assert not any(is_alive(pid) for pid in pids)

    (cluster.folder / name).touch()
    process.send_signal(signal.SIGCONT)
    assert job.result(60) == "again"


@pytest.mark.parametrize("mode", ["--preload", "--no-preload"])
def test_a_task_keeps_working_during_an_outage_that_outlasts_its_timeout(cluster, worker, name, mode):
    worker("shop:app", "--concurrency", "1", "--lease", "60", mode)
    job = hang.options(timeout=5).submit(name)
    started(job)
    cluster.nodes["n1"].send_signal(signal.SIGSTOP)
    (cluster.folder / name).touch()
    # There is no condition to wait for, since the passing time is the fault.
    time.sleep(7)

    cluster.nodes["n1"].send_signal(signal.SIGCONT)
    assert job.result(60) == "done"


def test_a_task_that_finished_is_not_repeated_if_its_result_arrives_after_the_lease(cluster, worker, name):
    process, job = worker("shop:app", "--concurrency", "1", "--lease", "10"), hang.submit(name)
    started(job)
    process.send_signal(signal.SIGSTOP)
    (cluster.folder / name).touch()
    until("the end of the lease", lambda: job.state() == "queued")

    process.send_signal(signal.SIGCONT)
    assert job.result(60) == "done"


def test_the_guard_kills_only_the_tasks_whose_deadlines_have_passed():
    leased, unleased = tasks = [subprocess.Popen(["sleep", "600"], start_new_session=True) for _ in range(2)]
    guard = Guard()
    try:
        guard.update({leased.pid: time.monotonic() + 600, unleased.pid: 0})
        assert unleased.wait(60) == -signal.SIGKILL
        assert leased.poll() is None
    finally:
        guard.close()
        for process in tasks:
            process.wait(60)


def test_heartbeats_do_not_depend_on_the_task(worker):
    worker("shop:app", "--concurrency", "1", "--lease", "5", "--grace", "0")
    job = hang.submit("never", "hold the interpreter")
    started(job)
    attempt = job.info()["attempt"]
    with pytest.raises(TimeoutError, match="is running on the external worker"):
        job.result(7)
    assert job.info()["attempt"] == attempt
    job.cancel()
    until("the cancel", lambda: job.state() == "cancelled")


@pytest.mark.parametrize(
    ("arguments", "said"),
    [
        (["shop.py"], "use shop.tasks:app"),
        (["nothing:app"], "module nothing not found"),
        (["shop:other"], "specify the app as MODULE:APP"),
        (["shop:add"], "must be a `Relais` instance"),
        (["shop:app", "--queue", "A B"], "/lease/queues/0"),
    ],
)
def test_a_wrong_start_is_named(cluster, arguments, said):
    command = [sys.executable, "-m", "relais_jobs", "worker", *arguments, "--concurrency", "1"]
    ended = subprocess.run(command, cwd=HERE, env=cluster.env, check=False, capture_output=True, text=True, timeout=60)
    assert ended.returncode == 1 and said in ended.stderr and "Traceback" not in ended.stderr, ended.stderr


def test_the_context_of_a_login_has_address_token_and_authority(cluster, worker, tmp_path):
    """It comes last, because from the first token on, all clients need one."""
    authority = cluster.relais("cluster", "ca")
    cluster.env["RELAIS_TOKEN"] = cluster.relais("token", "create", "--role", "admin", "-o", "quiet").strip()
    token = cluster.relais("token", "create", "--role", "submit", "--queue", "own", "-o", "quiet")
    (tmp_path / "ca.pem").write_text(authority)
    cluster.env |= {"XDG_CONFIG_HOME": str(tmp_path), "RELAIS_ADDR": "", "RELAIS_TOKEN": ""}
    cluster.relais("login", cluster.addresses[0], "--ca", str(tmp_path / "ca.pem"), input=token)
    worker("shop:app", "--concurrency", "1", "--name", "own")
    script = (
        "import shop; print(shop.add.options(queue='own').submit(1, 2).result(60), shop.app.transport.current.scheme)"
    )
    assert subprocess.check_output([sys.executable, "-c", script], cwd=HERE, env=cluster.env) == b"3 https\n"
    assert [one["name"] for one in json.loads(cluster.relais("workers", "-o", "json"))["workers"]] == ["own"]
