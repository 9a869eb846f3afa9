"""The fixture `relais_node`, in the test suite of an application."""

import os
import subprocess
import sys

from conftest import is_alive

TASKS = """
import os
from relais_jobs import Relais

app = Relais()
production = Relais("127.0.0.1:9")

@app.task
def process():
    return os.getpid()
"""

TESTS = """
import json
import pytest
from tasks import process, production

@pytest.mark.parametrize("round", [1, 2])
def test_each_test_has_a_new_node(relais_node, round):
    assert relais_node.run("jobs", "-o", "quiet") == ""
    relais_node.start_worker("tasks:app")
    [node] = json.loads(relais_node.run("nodes", "-o", "json"))["nodes"]
    with open("processes", "a") as file:
        print(node["pid"], process.submit().result(90), file=file)

def test_no_other_cluster_is_used(relais_node):
    job = production.submit({"kind": "noop", "payload": {}})
    relais_node.run("wait", job.id)
    with pytest.raises(pytest.fail.Exception, match="an address of its own"):
        relais_node.start_worker("tasks:production")
    with pytest.raises(pytest.fail.Exception, match="exited with 7"):
        relais_node.run("submit", "--wait", "--", "sh", "-c", "exit 7")

def test_clients_have_their_own_addresses_again():
    assert production.transport.current.port == 9
"""


def test_a_suite_uses_its_own_nodes_and_leaves_no_process(tmp_path):
    (tmp_path / "tasks.py").write_text(TASKS)
    (tmp_path / "test_app.py").write_text(TESTS)

    env = os.environ | {"RELAIS_ADDR": "127.0.0.1:9", "RELAIS_JOIN": "127.0.0.1:9", "RELAIS_TOKEN": "of-production"}
    command = [sys.executable, "-m", "pytest", "-p", "relais_jobs.pytest_plugin", "--basetemp", "scratch"]
    subprocess.run(command, cwd=tmp_path, env=env, check=True)

    processes = (tmp_path / "processes").read_text().split()
    assert len(processes) == 4
    assert not any(map(is_alive, processes))
