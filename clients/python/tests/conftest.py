"""Real nodes and workers. RELAIS_BIN names the program."""

import errno
import json
import os
import random
import re
import signal
import socket
import subprocess
import sys
import time
import urllib.request
import uuid
from pathlib import Path

import pytest

HERE = Path(__file__).parent
IS_LONG = os.environ.get("RELAIS_LONG") == "1"


def until(what, look, limit=90):
    deadline = time.monotonic() + limit
    while not (seen := look()):
        assert time.monotonic() < deadline, f"waited in vain for {what}"
        time.sleep(0.03)
    return seen


def is_alive(pid):
    try:
        return ") Z " not in Path(f"/proc/{pid}/stat").read_text()
    except OSError:
        return False


def reserve_network():
    """Returns a loopback network that no other test is using, and a socket that reserves the network until it is closed."""
    claim = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
    while True:
        network = f"127.{random.randint(2, 250)}.{random.randint(0, 250)}"
        try:
            claim.bind(f"\0relais-test-network-{network}")
        except OSError as error:
            if error.errno != errno.EADDRINUSE:
                raise
        else:
            return network, claim


class Cluster:
    def __init__(self, folder, count):
        self.folder, self.nodes, self.workers, self.join = folder, {}, [], []
        network, self.claim = reserve_network()
        self.hosts = {f"n{number}": f"{network}.{number}" for number in range(1, count + 1)}
        self.addresses = [f"{host}:7790" for host in self.hosts.values()]
        self.env = {**os.environ, "RELAIS_ADDR": self.addresses[0], "FOLDER": str(folder)}
        self.start("n1")
        line = until("a join line", lambda: re.search(r"--join \S+ --token \S+", (folder / "n1.log").read_text()))
        self.join = line[0].split()
        for name in list(self.hosts)[1:]:
            self.start(name)
        self.await_whole()

    def start(self, name):
        host, log = self.hosts[name], self.folder / f"{name}.log"
        command = [os.environ["RELAIS_BIN"], "start", "--exit-with-stdin", "--name", name, "--data-dir", name]
        command += ["--http", f"{host}:7790", "--listen", f"{host}:7890", "--advertise", f"{host}:7890", *self.join]
        env = {**os.environ, "RELAIS_TOLERATED_STALL_MS": "10000"}
        with log.open("a") as file:
            self.nodes[name] = subprocess.Popen(
                command, cwd=self.folder, env=env, stdin=subprocess.PIPE, stdout=file, stderr=file
            )

    def kill(self, name):
        self.nodes[name].kill()
        self.nodes[name].communicate()

    def await_whole(self):
        """Returns the name of the dispatcher."""

        def dispatcher(address):
            try:
                with urllib.request.urlopen(f"http://{address}/v1/cluster", timeout=30) as answer:
                    view = json.load(answer)
            except OSError:
                return None
            is_whole = view["nodes"]["online"] == len(self.hosts) and (len(self.hosts) == 1 or view["mode"] == "quorum")
            return view["dispatcher"] if is_whole and view["status"] == "running" else None

        def agreed():
            names = {dispatcher(address) for address in self.addresses}
            return names.pop() if len(names) == 1 else None

        return until("a whole cluster", agreed)

    def relais(self, *arguments, input=None):
        command = [os.environ["RELAIS_BIN"], *arguments]
        return subprocess.run(command, env=self.env, input=input, check=True, text=True, stdout=subprocess.PIPE).stdout

    def worker(self, *arguments, cwd=HERE, stderr=None, **env):
        command = [sys.executable, "-m", "relais_jobs", "worker", *arguments]
        self.workers.append(subprocess.Popen(command, cwd=cwd, env=self.env | env, stderr=stderr))
        return self.workers[-1]

    def stop_workers(self):
        while self.workers:
            self.workers[-1].send_signal(signal.SIGKILL)
            self.workers.pop().wait()

    def close(self):
        self.stop_workers()
        for name in self.nodes:
            self.kill(name)
        self.claim.close()


@pytest.fixture(scope="module")
def cluster(request, tmp_path_factory):
    cluster = Cluster(tmp_path_factory.mktemp("cluster"), getattr(request.module, "NODES", 1))
    import shop

    from relais_jobs import Relais

    shop.app.transport = Relais(cluster.addresses[0], retry_for=60).transport
    yield cluster
    cluster.close()


@pytest.fixture
def worker(cluster):
    """Starts workers that end with the test."""
    yield cluster.worker
    cluster.stop_workers()


@pytest.fixture
def celery_client(cluster, monkeypatch):
    """Points the Celery application of the tests at the cluster."""
    from bakery import app

    from relais_jobs import Relais
    from relais_jobs.celery.client import _clients, client_for

    monkeypatch.setenv("FOLDER", str(cluster.folder))
    monkeypatch.setenv("RELAIS_ADDR", ",".join(cluster.addresses))
    app.set_current()
    app.set_default()
    client = client_for({})
    client.transport = Relais(cluster.addresses, retry_for=60).transport
    # Clients that were cached for other URLs may still point at the cluster of an earlier test file.
    for key in [key for key, other in _clients.items() if other is not client]:
        del _clients[key]
    return client


@pytest.fixture
def name():
    return uuid.uuid4().hex
