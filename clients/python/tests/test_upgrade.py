"""A cluster of 0.9.0 with open runs, a service and old workers upgrades under load, goes back, and upgrades again."""

import json
import os
import shutil
import subprocess
import sys

import pytest
from conftest import HERE, Cluster, is_alive, until

RELEASE = "0.9.0"
# The workers of each release must keep working, however old their library is.
LIBRARY_COMMITS = {"0.6.0": "f0495e71", "0.7.0": "b913efa2", "0.8.0": "da2abace", RELEASE: "a218fad7"}

PROJECT = """
workflow: held
steps:
  first: {task: {name: double, args: [1]}}
  check: {needs: [first], approval: {text: "Go on?"}}
  last: {needs: [check], task: {name: double, args: ["${{ steps.first.result }}"]}}
---
workflow: busy
steps:
  first: {command: [sleep, "1"]}
  last: {needs: [first], task: {name: double, args: [3]}}
---
service: singleton
cwd: FOLDER
command: [sh, -c, 'exec 9> lock; flock --nonblock 9 || touch overlap; echo $$ > instance; exec sleep 3600']
"""

LOAD = """
import os
import time
from relais_jobs import Relais

app = Relais(retry_for=60)

@app.task(name="double")
def double(number):
    return 2 * number

if __name__ == "__main__":
    jobs = []
    runs = []
    while not os.path.exists("stop"):
        jobs += [double.submit(len(jobs) + number) for number in range(20)]
        runs.append(app.run("busy"))
        jobs[-1].result(120)
        print(len(jobs), len(runs), flush=True)
        time.sleep(0.3)

    assert [job.result(120) for job in jobs] == [2 * number for number in range(len(jobs))]
    for run in runs:
        run.result(120)
"""


@pytest.fixture
def programs():
    return f"{os.environ['RELAIS_RELEASED']}/{RELEASE}/relais", os.environ["RELAIS_BIN"]


@pytest.fixture(params=list(LIBRARY_COMMITS))
def old_cluster(request, programs, tmp_path, monkeypatch):
    old, new = programs
    commit = LIBRARY_COMMITS[request.param]
    library = subprocess.check_output(["git", "archive", f"{commit}:clients/python/src"], cwd=HERE.parents[2])
    subprocess.run(["tar", "x"], input=library, cwd=tmp_path, check=True)
    monkeypatch.setenv("PYTHONPATH", str(tmp_path))

    monkeypatch.setenv("RELAIS_BIN", shutil.copy(old, tmp_path))
    cluster = Cluster(tmp_path, 3)
    cluster.env["RELAIS_ADDR"] = ",".join(cluster.addresses)
    (tmp_path / "project.yaml").write_text(PROJECT.replace("FOLDER", str(tmp_path)))
    cluster.relais("apply", tmp_path / "project.yaml")

    monkeypatch.setenv("RELAIS_BIN", new)
    yield cluster
    cluster.close()


def test_nothing_is_lost(old_cluster, programs, tmp_path):
    cluster = old_cluster
    old, new = programs
    progress = tmp_path / "progress"

    def read(*command):
        return json.loads(cluster.relais(*command, "-o", "json"))

    def open_run():
        run = read("run", "held")["id"]
        until("the approval", lambda: "Go on?" in cluster.relais("runs", "show", run))
        return run

    def finish(run):
        cluster.relais("approve", run, "check")
        cluster.relais("wait", "--timeout", "2m", run)

    def await_work():
        before = progress.read_text()
        until("more results", lambda: progress.read_text() != before)
        instance = tmp_path / "instance"
        until("the service", lambda: instance.exists() and is_alive(instance.read_text().strip() or 0))

    (tmp_path / "load.py").write_text(LOAD)
    workers = [cluster.worker("load:app", "--concurrency", "2", cwd=tmp_path) for _ in range(2)]
    with progress.open("w") as file:
        load = subprocess.Popen([sys.executable, "load.py"], cwd=tmp_path, env=cluster.env, stdout=file)
    cluster.workers.append(load)
    await_work()

    oldest_run = open_run()
    for program in (new, old, new):
        run = open_run()
        cluster.relais("cluster", "upgrade", "--binary", program)
        assert [node["version"] == RELEASE for node in read("nodes")["nodes"]] == [program == old] * 3
        finish(run)
        await_work()

    cluster.relais("cluster", "upgrade", "--finish")
    finish(oldest_run)
    await_work()

    (tmp_path / "stop").touch()
    assert load.wait(300) == 0
    assert [worker.poll() for worker in workers] == [None, None]
    assert not (tmp_path / "overlap").exists()
    print("tasks and runs:", progress.read_text().splitlines()[-1])
