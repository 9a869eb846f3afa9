"""Workers whose processes are forks of the loaded app. `test_processes.py` runs with such workers, too."""

import os
import signal
import socket
import sys

import pytest
from conftest import is_alive, until
from shop import app

from relais_jobs import JobFailed
from relais_jobs.worker import tree

BASE = """
import atexit, logging, os, random, socket, subprocess, sys, tempfile, threading, time, types
from relais_jobs import Relais, current_job

app = Relais()

def note(name, text):
    with open(name, "a") as file:
        file.write(f"{text}\\n")

@app.task
def pid():
    return os.getpid()

@app.task
def gated(code=None):
    script = "touch begun; until [ -e gate ]; do sleep 0.05; done"
    current_job().progress(str(os.getpid()))
    result = subprocess.run(["/bin/sh", "-c", script], env={}).returncode
    return result if code is None else os._exit(code)
"""


@pytest.fixture
def start(worker, tmp_path):
    def start(code, *arguments, **env):
        (tmp_path / "mill.py").write_text(BASE + code)
        with (tmp_path / "log").open("w") as log:
            return worker("mill:app", "--preload", "--concurrency", "1", *arguments, cwd=tmp_path, stderr=log, **env)

    return start


def call(name, *args):
    return app.call(f"mill.{name}", args, at_most_once=True)


def runner_of(job):
    return int(until("progress", lambda: job.info()["progress"]))


def parent(pid):
    return tree.find(pid).parent


FRESH = """
note("imports", os.getpid())
atexit.register(lambda: note("exits", os.getpid()))
scratch = tempfile.TemporaryDirectory(dir=".")
journal = open("journal", "a")
journal.write("import ")

# It stands for numpy, whose global generator is not seeded again by a fork.
numpy_random = sys.modules["numpy.random"] = types.SimpleNamespace(generator=random.Random())
numpy_random.seed = numpy_random.generator.seed

@app.task
def look():
    journal.write("task ")
    return {
        "pid": os.getpid(),
        "numbers": [random.random(), numpy_random.generator.random()],
        "descriptors": len(os.listdir("/proc/self/fd")),
        "has_scratch": os.path.isdir(scratch.name),
        "keeper_leads": os.getsid(0) == os.getppid(),
        "notify": os.environ.get("NOTIFY_SOCKET"),
    }
"""


def test_fresh_processes_come_from_one_import(start, tmp_path):
    process = start(FRESH, "--max-tasks", "1", "--concurrency", "2", NOTIFY_SOCKET=str(tmp_path / "manager"))
    looks = [call("look").result(90) for _ in range(5)]
    process.terminate()
    assert process.wait(90) == 0

    pids = {str(look["pid"]) for look in looks}
    assert len(pids) == 5
    assert pids <= set((tmp_path / "exits").read_text().split())
    assert (tmp_path / "imports").read_text().split() == [str(process.pid)]
    assert (tmp_path / "journal").read_text() == "import " + "task " * 5

    assert len({number for look in looks for number in look["numbers"]}) == 10
    assert len({look["descriptors"] for look in looks}) == 1
    assert all(look["has_scratch"] and look["keeper_leads"] and not look["notify"] for look in looks)
    assert "importing the app" not in (tmp_path / "log").read_text()


OUTPUT = """
logging.basicConfig(format="%(message)s")
held = sys.stdout
sys.stderr.write("unflushed")

@app.task
def speak():
    logging.warning("logged")
    print("held", file=held)
    print("printed")
    sys.stderr.reconfigure(encoding="utf-8")

@app.task
async def aspeak():
    speak()
"""


def test_streams_that_the_import_holds_write_to_the_job(start, tmp_path):
    start(OUTPUT, PYTHONUNBUFFERED="")
    for name in ("speak", "aspeak"):
        job = call(name)
        job.result(90)
        assert sorted(job.output().split()) == ["held", "logged", "printed"]
    assert (tmp_path / "log").read_text().count("unflushed") == 1


@pytest.mark.parametrize(("victim", "said"), [("runner", "signal 11"), ("keeper", "signal 9")])
def test_a_death_is_named_and_the_worker_goes_on(start, victim, said):
    start("import resource\nresource.setrlimit(resource.RLIMIT_CORE, (0, 0))")
    job = call("gated")
    runner = runner_of(job)
    if victim == "runner":
        os.kill(runner, signal.SIGSEGV)
    else:
        os.kill(parent(runner), signal.SIGKILL)

    with pytest.raises(JobFailed, match=f"ProcessDied.*{said}"):
        job.result(90)
    assert call("pid").result(90) != runner
    assert not is_alive(runner)


def test_without_its_template_the_worker_exits_after_its_tasks(start, tmp_path):
    process = start("", "--concurrency", "2")
    succeeding, crashing = call("gated"), call("gated", 7)
    runner_of(crashing)
    os.kill(parent(parent(runner_of(succeeding))), signal.SIGKILL)
    until("the error", lambda: "preloaded the app died" in (tmp_path / "log").read_text())

    (tmp_path / "gate").touch()
    assert succeeding.result(90) == 0
    with pytest.raises(JobFailed, match="ProcessDied.*code 7"):
        crashing.result(90)
    assert process.wait(90) == 1


def test_a_frozen_template_does_not_hang_the_worker(start, tmp_path):
    process = start("", "--max-tasks", "1")
    template = parent(parent(runner_of(call("gated"))))
    os.kill(template, signal.SIGSTOP)
    (tmp_path / "gate").touch()

    assert process.wait(90) == 1
    assert "preloaded the app isn't responding" in (tmp_path / "log").read_text()
    until("the end of the template", lambda: not is_alive(template))


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGKILL])
def test_no_process_outlasts_the_worker(start, number):
    process = start("")
    call("pid").result(90)
    programs = tree.below([process.pid])
    process.send_signal(number)
    until("the end of all processes", lambda: not any(is_alive(program.pid) for program in programs))


CONNECTIONS = """
import django
from django.conf import settings

settings.configure(DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "db"}})
django.setup()
from django.db import connection

connection.ensure_connection()
app.on_process_start(lambda: note("connected", connection.connection is not None))

app.transport.send("GET", "cluster")
server = socket.create_connection(("127.0.0.1", int(os.environ["PORT"])))
threading.Thread(target=time.sleep, args=(600,), name="ticker", daemon=True).start()
"""


def test_django_is_disconnected_and_other_leftovers_are_named(start, tmp_path):
    with socket.create_server(("127.0.0.1", 0)) as server:
        port = server.getsockname()[1]
        start(CONNECTIONS, PORT=str(port))
        call("pid").result(90)

    assert (tmp_path / "connected").read_text() == "False\n"
    log = (tmp_path / "log").read_text()
    assert f"share: to 127.0.0.1:{port}; open them in an @app.on_process_start hook" in log
    assert "in task processes: ticker; start them" in log


def test_a_node_spares_the_programs_of_tasks(cluster, tmp_path):
    (tmp_path / "mill.py").write_text(BASE)
    variables = [f"{name}={cluster.env[name]}" for name in ("PYTHONPATH", "RELAIS_ADDR")]
    worker = f"{sys.executable} -m relais_jobs worker mill:app --preload --concurrency 1"
    command = ["env", *variables, "sh", "-c", f"exec {worker} 2>log"]
    cluster.relais("services", "set", "mill", "--cwd", tmp_path, "--grace", "5m", "--", *command)

    job = call("gated")
    until("the program", (tmp_path / "begun").exists)
    cluster.relais("services", "stop", "mill")
    until("the SIGTERM", lambda: "waiting for running tasks" in (tmp_path / "log").read_text())

    (tmp_path / "gate").touch()
    assert job.result(90) == 0
