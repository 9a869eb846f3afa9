"""What every Relais library must do. The tests count effects, which each task appends to a file.

Each test runs all libraries side by side in separate namespaces, so that they share its faults and its waiting time.
"""

import json
import os
import shutil
import signal
import subprocess
import sys
import time
import uuid
from pathlib import Path

import pytest
from conftest import Cluster, is_alive, until
from relais_jobs import JobFailed, Relais

HERE = Path(__file__).resolve().parent
NODE = shutil.which("node")
COMMANDS = {
    "python": {
        "worker": [sys.executable, "-B", "-m", "relais_jobs", "worker", "tasks:app"],
        "client": [sys.executable, "-B", "tasks.py"],
        "seconds": "{}",
    },
    "typescript": {
        "worker": [NODE, "../typescript/src/cli.ts", "worker", "tasks.ts"],
        "client": [NODE, "tasks.ts"],
        "seconds": "{}s",
    },
}


class Probe:
    """A job, and the file in which its attempts note what they do."""

    def __init__(self, library, task, **options):
        self.file = library.new_file()
        self.job = library.app.call(task, [str(self.file)], **options)
        until(f"{task} to start in {library.name}", self.events)

    def events(self):
        return [line.split()[0] for line in self.lines()]

    def lines(self):
        return self.file.read_text().splitlines() if self.file.exists() else []

    def first_process_is_alive(self):
        return is_alive(int(self.lines()[0].split()[1]))

    def finish(self):
        Path(f"{self.file}.go").touch()
        self.job.result(120)
        return self.events()


class Library:
    def __init__(self, name, cluster):
        self.name = name
        self.cluster = cluster
        self.commands = COMMANDS[name]
        namespace = f"{name}-{uuid.uuid4().hex[:8]}"
        self.app = Relais(cluster.addresses, retry_for=120, namespace=namespace)
        # Only the dispatcher is configured, so a library must discover the other nodes to survive its death.
        address = f"{cluster.hosts[cluster.await_whole()]}:7790"
        self.env = {"RELAIS_ADDR": address, "RELAIS_NAMESPACE": namespace, "PYTHONPATH": str(HERE.parent / "python/src")}

    def new_file(self):
        return self.cluster.folder / f"{self.name}-{uuid.uuid4().hex}"

    def start(self, command, **options):
        self.cluster.workers.append(subprocess.Popen(command, cwd=HERE, env=os.environ | self.env, **options))
        return self.cluster.workers[-1]

    def worker(self, **seconds):
        flags = [f"--{name}={self.commands['seconds'].format(value)}" for name, value in seconds.items()]
        return self.start([*self.commands["worker"], "--concurrency=10", *flags])

    def client(self, task, inputs):
        return self.start([*self.commands["client"], task, json.dumps(inputs)], stdout=subprocess.PIPE)


class Stream:
    """A client that submits jobs one after another while a fault strikes."""

    def __init__(self, library, count):
        self.files = [library.new_file() for _ in range(count)]
        self.client = library.client("record", [str(file) for file in self.files])

    def await_start(self):
        until("the first jobs", self.files[5].exists)

    def check_each_ran_once(self):
        assert results_of(self.client) == [str(file) for file in self.files]
        assert [len(file.read_text().splitlines()) for file in self.files] == [1] * len(self.files)


def results_of(client):
    output, _ = client.communicate(timeout=300)
    assert client.returncode == 0
    return json.loads(output)


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    cluster = Cluster(tmp_path_factory.mktemp("cluster"), 3)
    yield cluster
    cluster.close()


@pytest.fixture
def libraries(cluster):
    yield [Library(name, cluster) for name in COMMANDS]
    cluster.stop_workers()


def start_work(libraries, **seconds):
    for library in libraries:
        library.worker(**seconds)
    probes = [Probe(library, "wait") for library in libraries]
    streams = [Stream(library, 150) for library in libraries]
    for stream in streams:
        stream.await_start()
    return probes, streams


def check_nothing_ran_twice(probes, streams):
    for stream in streams:
        stream.check_each_ran_once()
    for probe in probes:
        assert probe.finish() == ["start", "end"]


def test_each_library_calls_the_tasks_of_each_other(libraries):
    values = [None, 1.5, "é😀\n", [1, [2]], {"args": {"nested": True}}, 2**53 - 1]
    for library in libraries:
        library.worker()

    for caller, callee in zip(libraries, reversed(libraries), strict=True):
        caller.env["RELAIS_NAMESPACE"] = callee.app.namespace
        assert results_of(caller.client("echo", values)) == values
        assert results_of(caller.client("greet", [{"greeting": "Hello", "name": "Ada"}])) == ["Hello, Ada"]


def test_killing_the_dispatcher_repeats_nothing(cluster, libraries):
    work = start_work(libraries)
    dispatcher = cluster.await_whole()
    cluster.kill(dispatcher)
    try:
        check_nothing_ran_twice(*work)
    finally:
        cluster.start(dispatcher)


def test_an_outage_of_20_seconds_repeats_nothing(cluster, libraries):
    # On a busy test machine, the election afterwards can take longer than the default lease has left.
    work = start_work(libraries, lease=60)
    for node in cluster.nodes.values():
        node.send_signal(signal.SIGSTOP)
    time.sleep(20)
    for node in cluster.nodes.values():
        node.send_signal(signal.SIGCONT)
    check_nothing_ran_twice(*work)


def test_a_killed_workers_job_runs_once_more_and_never_twice_at_once(libraries):
    workers = [library.worker(lease=8) for library in libraries]
    probes = [Probe(library, "block") for library in libraries]
    for library, worker in zip(libraries, workers, strict=True):
        worker.kill()
        library.worker()

    for probe in probes:
        until("the second attempt", lambda probe=probe: len(probe.events()) == 2)
        assert not probe.first_process_is_alive()
        assert probe.finish() == ["start", "start", "end"]


def test_a_blocked_handler_keeps_its_lease(libraries):
    for library in libraries:
        library.worker(lease=8)
    probes = [Probe(library, "block") for library in libraries]
    for library in libraries:
        library.worker()

    time.sleep(11)
    for probe in probes:
        assert probe.finish() == ["start", "end"]


def test_a_cancellation_stops_only_its_own_job(libraries):
    for library in libraries:
        library.worker(grace=1)

    for library in libraries:
        neighbour, obedient, stubborn = (Probe(library, task) for task in ("wait", "wait", "ignore"))
        stubborn.job.cancel()
        obedient.job.cancel()
        with pytest.raises(JobFailed, match="cancelled"):
            obedient.job.result(120)
        assert obedient.events() == ["start", "stopped"]

        time.sleep(2)
        assert stubborn.job.state() == "running"
        assert neighbour.finish() == ["start", "end"]
        with pytest.raises(JobFailed, match="cancelled"):
            stubborn.job.result(120)
        assert (stubborn.events(), stubborn.first_process_is_alive()) == (["start"], False)


def test_a_deploy_lets_a_long_job_finish_while_the_new_worker_takes_over(cluster, libraries):
    for library in libraries:
        variables = [f"--env={name}={value}" for name, value in library.env.items()]
        options = ["--cwd", HERE, "--health-notify", "--healthy-for", "1s", "--wait", *variables]
        cluster.relais("services", "set", library.name, *options, "--", *library.commands["worker"])
    probes = [Probe(library, "wait") for library in libraries]
    streams = [Stream(library, 150) for library in libraries]

    for library in libraries:
        cluster.relais("services", "restart", library.name, "--wait")
        assert library.app.call("echo", ["new"]).result(120) == "new"
    # Without draining, a service's default grace period would have ended by now.
    time.sleep(6)

    check_nothing_ran_twice(probes, streams)
    for library, probe in zip(libraries, probes, strict=True):
        until("the old worker to exit", lambda probe=probe: not probe.first_process_is_alive())
        cluster.relais("services", "stop", library.name, "--wait")
