"""Leaves Celery tasks queued, waiting for a retry, and lost with their worker. `celery_tasks.rs` runs them."""

import json
import os
import shutil
import signal
import subprocess
import sys
import sysconfig
from pathlib import Path
from typing import Any

from objects import Ids, await_state
from released_node import ROOT, Node, until

APP = ROOT / "celery_app"
LIBRARY = Path(__file__).parents[4] / "clients/python/src"


def environment(node: Node) -> dict[str, str]:
    path = os.pathsep.join([str(APP / "library"), str(APP / "packages")])
    return {"PYTHONPATH": path, "PYTHONDONTWRITEBYTECODE": "1", "RELAIS_ADDR": node.http, "RELAIS_TOKEN": node.token}


def python(node: Node, *arguments: str) -> bytes:
    return subprocess.check_output([sys.executable, *arguments], cwd=APP, env=environment(node))


def job_of(node: Node, task_id: str) -> Any:
    return node.get(f"/v1/jobs?label=celery_id={task_id}")["jobs"][0]


def interrupt_tasks(node: Node) -> Ids:
    tasks: Ids = json.loads(python(node, "kitchen.py", "send_interrupted"))
    command = [sys.executable, "-m", "relais_jobs", "worker", "--celery", "kitchen:app", "--name", "w2", "--lease", "5"]
    with subprocess.Popen([*command, "--concurrency", "2"], cwd=APP, env=environment(node), process_group=0) as worker:
        try:
            await_state(node, job_of(node, tasks["retried"])["id"], "retrying")
            lost = await_state(node, job_of(node, tasks["lost"])["id"], "running")
        finally:
            os.killpg(worker.pid, signal.SIGKILL)

    until("the end of the worker's lease", lambda: node.get(f"/v1/jobs/{lost}")["state"] == "queued")
    return tasks


def create_all(node: Node) -> Ids:
    # Tracebacks are stored with a job, so all code is imported from paths that are the same on every machine.
    shutil.copytree(Path(__file__).with_name("celery_app"), APP)
    (APP / "library").symlink_to(LIBRARY.resolve())
    (APP / "packages").symlink_to(sysconfig.get_path("purelib"))

    python(node, "-m", "relais_jobs", "apply", "--celery", "kitchen:app")
    tasks = interrupt_tasks(node) | json.loads(python(node, "kitchen.py", "send_queued"))
    return {f"celery_{name}": task_id for name, task_id in tasks.items()}
