"""The fixture `relais_node`, in the test suite of an application."""

import os
import subprocess
import sys

from conftest import is_alive, until

TASKS = """
import os
from relais_jobs import Relais

# As load_dotenv(override=True) does.
os.environ["RELAIS_ADDR"] = "127.0.0.1:9"
app = Relais()
production = Relais("127.0.0.1:9")

@app.task
def process():
    return os.getpid()
"""

TESTS = """
import json, os
import pytest
from relais_jobs import Relais
from tasks import process, production

@pytest.mark.parametrize("round", [1, 2])
def test_each_test_has_a_new_node(relais_node, round):
    assert relais_node.run("jobs", "-o", "quiet") == ""
    relais_node.start_worker("tasks:app")
    [node] = json.loads(relais_node.run("nodes", "-o", "json"))["nodes"]
    with open("processes", "a") as file:
        print(node["pid"], process.submit().result(90), file=file)

def test_no_other_cluster_is_used(relais_node):
    os.environ["RELAIS_ADDR"] = "127.0.0.1:9"
    for client in [production, Relais("127.0.0.1:9"), Relais()]:
        job = client.submit({"kind": "noop", "payload": {}})
        relais_node.run("wait", job.id)
    with pytest.raises(pytest.fail.Exception, match="exited with code 7"):
        relais_node.run("submit", "--wait", "--", "sh", "-c", "exit 7")

def test_clients_have_their_own_addresses_again():
    assert production.transport.current.port == 9
"""

KILLED = """
import os, pathlib
from tasks import process

def test_is_killed(relais_node):
    relais_node.start_worker("tasks:app")
    pathlib.Path("process").write_text(str(process.submit().result(90)))
    os.kill(os.getpid(), 9)
"""


def run_suite(folder, tests):
    (folder / "tasks.py").write_text(TASKS)
    (folder / "test_app.py").write_text(tests)

    env = os.environ | {"RELAIS_ADDR": "127.0.0.1:9", "RELAIS_JOIN": "127.0.0.1:9", "RELAIS_TOKEN": "of-production"}
    command = [sys.executable, "-m", "pytest", "-p", "relais_jobs.pytest_plugin", "--basetemp", "scratch"]
    return subprocess.run(command, cwd=folder, env=env, check=False).returncode


def test_a_suite_uses_its_own_nodes_and_leaves_no_process(tmp_path):
    assert run_suite(tmp_path, TESTS) == 0

    processes = (tmp_path / "processes").read_text().split()
    assert len(processes) == 4
    assert not any(map(is_alive, processes))


def test_the_worker_ends_with_a_killed_suite(tmp_path):
    assert run_suite(tmp_path, KILLED) == -9

    process = (tmp_path / "process").read_text()
    until("the end of the worker", lambda: not is_alive(process))
