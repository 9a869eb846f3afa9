"""The commands `worker --celery` and `apply --celery`."""

import itertools
import json
import re
import subprocess
import sys
from datetime import datetime, timedelta, timezone

import pytest
from bakery import add
from celery import Celery
from celery.exceptions import ImproperlyConfigured
from celery.schedules import crontab
from celery_helpers import WAIT, noted
from conftest import HERE, until

from relais_jobs.celery.beat import cron_of
from relais_jobs.values import encode

BEAT = """
from datetime import timedelta
from celery.schedules import crontab, schedule
from bakery import app, stamp

app.conf.timezone = "Europe/Paris"
app.conf.beat_schedule = {
    "Friday the 13th": {"task": "bakery.deliver", "schedule": crontab(0, 9, day_of_month=13, day_of_week="fri")},
    "often": {"task": "bakery.stamp", "schedule": timedelta(seconds=1), "args": [%r], "options": {"expires": 600}},
}
app.add_periodic_task(3600, stamp.s("hourly"), name="hourly")
"""
CLOCK = """
from celery import Celery, signals

app = Celery("clock", backend="relais_jobs.celery:Backend")
app.conf.broker_transport = "relais_jobs.celery:Transport"
app.conf.beat_schedule = {"tick": {"task": "clock.tick", "schedule": 1, "options": {"expires": 3600}}}

def note(*words):
    with open("clock.txt", "a") as file:
        file.write(" ".join(words) + "\\n")

@signals.before_task_publish.connect
def published(headers, **_):
    headers["shop"] = "north"
    note("published", headers["id"])

@app.task(bind=True)
def tick(self):
    note("ran", self.request.id, self.request.expires, self.request.shop)
"""


def command(cluster, *arguments, settings=None):
    env = cluster.env | {"BAKERY_SETTINGS": json.dumps(settings or {})}
    env["PYTHONPATH"] = f"{HERE}:{env.get('PYTHONPATH', '')}"
    program = [sys.executable, "-B", "-m", "relais_jobs", *arguments]
    ended = subprocess.run(
        program, cwd=cluster.folder, env=env, capture_output=True, text=True, timeout=WAIT, check=False
    )
    return ended.returncode, ended.stdout + ended.stderr


def test_beat_schedule_becomes_schedules(cluster, celery_client, worker, name):
    source = cluster.folder / "rota.py"
    source.write_text(BEAT % name)
    code, said = command(cluster, "apply", "--celery", "rota:app")
    assert (code, said.count("create bakery.")) == (0, 3), said
    assert command(cluster, "apply", "--celery", "rota:app")[1].count("unchanged") == 3

    unlucky, hourly, often = celery_client.transport.send("GET", "schedules")["schedules"]
    assert (unlucky["cron"], unlucky["time_zone"]) == ("0 9 13 * +5", "Europe/Paris")
    assert unlucky["job"]["queue"].startswith("vans-north")
    assert (hourly["every"], often["start_deadline"]) == ("1h", "10m")
    worker("--celery", "bakery:app", "--concurrency", "1")
    noted(name, 2)

    source.write_text(BEAT % name + "class Moon(schedule):\n def is_due(self, last): ...\n")
    source.write_text(source.read_text() + "app.conf.beat_schedule['often']['schedule'] = Moon(5)")
    code, said = command(cluster, "apply", "--celery", "rota:app")
    assert code == 1 and "'often'" in said and "Moon" in said

    # Another application has the same name.
    (cluster.folder / "other.py").write_text(
        "from celery import Celery\napp = Celery('bakery')\napp.conf.broker_transport = 'relais_jobs.celery:Transport'"
    )
    code, said = command(cluster, "apply", "--celery", "other:app")
    assert code == 1 and "--project" in said
    assert command(cluster, "apply", "--celery", "bakery:app")[1].count("delete bakery.") == 3


def test_each_run_of_a_schedule_is_published_as_beat_would_do_it(cluster, celery_client, worker):
    (cluster.folder / "clock.py").write_text(CLOCK)
    seen = cluster.folder / "clock.txt"
    code, said = command(cluster, "apply", "--celery", "clock:app")
    assert code == 0 and not seen.exists(), said

    worker("--celery", "clock:app", "--concurrency", "1", cwd=cluster.folder)
    until("a run", lambda: seen.exists() and seen.read_text().count("\n") >= 2)
    published, ran = (line.split() for line in seen.read_text().splitlines()[:2])
    job = celery_client.job(published[1]).info()
    expires = datetime.fromisoformat(job["scheduled_at"].replace("Z", "+00:00")) + timedelta(hours=1)
    assert ran == ["ran", job["id"], expires.isoformat(), "north"]

    beat = [sys.executable, "-B", "-m", "celery", "-A", "clock:app", "beat"]
    log = cluster.folder / "beat.log"
    with log.open("w") as output, subprocess.Popen(beat, cwd=cluster.folder, env=cluster.env, stderr=output) as process:
        try:
            until("a warning", lambda: "relais schedules delete clock.tick" in log.read_text())
        finally:
            process.kill()
    cluster.relais("schedules", "rm", "clock.tick")


def test_a_url_that_overrides_the_transport_is_refused_in_the_sender():
    app = Celery(broker="sqla+sqlite:///old.db", backend="relais_jobs.celery:Backend", set_as_current=False)
    app.conf.broker_transport = "relais_jobs.celery:Transport"
    with pytest.raises(ImproperlyConfigured, match="old broker"):
        app.AsyncResult("any")


@pytest.mark.parametrize(
    "fields",
    [
        {"minute": 0, "hour": 9, "day_of_month": "1-7", "day_of_week": "mon"},
        {"minute": 5, "hour": 0, "day_of_month": "*/2", "day_of_week": "sun"},
        {"minute": "*/25", "hour": "22-2", "day_of_week": "sat,sun", "month_of_year": "*/3"},
        {"minute": 30, "hour": "*/8", "day_of_month": "13,31", "day_of_week": "*/2"},
        {"minute": "1-59/2", "hour": 3, "day_of_month": 29, "month_of_year": 2},
    ],
)
def test_the_cluster_finds_the_times_of_a_crontab(celery_client, fields):
    entry = crontab(**fields)
    body = encode({"cron": cron_of(entry)})
    times = celery_client.transport.send("POST", "schedules:preview", body)["next"]
    times = [datetime.fromisoformat(time.replace("Z", "+00:00")) for time in times]

    for earlier, later in itertools.pairwise(times):
        by_celery = crontab(**fields, nowfun=lambda at=earlier: at).remaining_estimate(earlier)
        assert earlier.astimezone(timezone.utc) + by_celery == later


def test_a_worker_names_the_settings_without_effect_and_obeys_the_others(cluster, celery_client, worker):
    settings = {
        "broker_url": "redis://:hush@127.0.0.1:1",
        "broker_transport_options": {"visibility_timeout": 60},
        "worker_prefetch_multiplier": 1,
        "result_expires": 60,
        "worker_concurrency": 3,
        "accept_content": ["json", "pickle"],
    }
    log = cluster.folder / "settings.log"
    with log.open("w") as file:
        worker("--celery", "bakery", stderr=file, BAKERY_SETTINGS=json.dumps(settings), C_FORCE_ROOT="1")
    assert add.apply_async(({1}, 2), serializer="pickle").get(WAIT, propagate=False).args[0].startswith("unsupported")

    said = until("the start", lambda: "ready" in log.read_text() and log.read_text())
    unused = [line for line in said.splitlines() if "has no effect" in line]
    assert len(unused) == 4 and "hush" not in said, said
    for word in ("broker_url", "visibility_timeout", "worker_prefetch_multiplier", "result_expires"):
        assert any(word in line for line in unused)
    assert "will run up to 3 jobs at a time for these tasks" in said


def test_a_worker_writes_its_log_and_pid_files(celery_client, worker, tmp_path):
    files = [f"--logfile={tmp_path}/%n%I.log", f"--pidfile={tmp_path}/%n.pid"]
    process = worker("--celery", "bakery", "-n", "ledger@%h", "--skip-checks", *files)
    log, pidfile = tmp_path / "ledger.log", tmp_path / "ledger.pid"
    until("the start", lambda: log.exists() and "ready" in log.read_text())
    assert int(pidfile.read_text()) == process.pid

    process.terminate()
    assert (process.wait(90), pidfile.exists()) == (0, False)


@pytest.mark.parametrize(
    ("arguments", "settings", "advice"),
    [
        (["bakery:app"], {}, "add --celery"),
        (["--celery", "shop:app"], {}, "requires a `Celery` instance"),
        (["--celery", "bakery:oven"], {}, "application as MODULE:APP"),
        (["--celery", "nowhere.celery:app"], {}, "module nowhere.celery not found"),
        (["--celery", "bakery:app"], {"broker_transport": "memory"}, "set broker_transport"),
        (["--celery", "bakery:app"], {"result_backend": "rpc://"}, "set result_backend"),
    ],
)
def test_a_worker_that_could_not_work_says_why(cluster, arguments, settings, advice):
    code, said = command(cluster, "worker", *arguments, settings=settings)
    assert code == 1 and advice in said and "Traceback" not in said, said


def test_the_example_of_the_guide_runs(cluster, worker, tmp_path):
    guide = (HERE.parents[2] / "docs/guides/from-celery.md").read_text()
    [application] = re.findall(r"```python\n(.*?)```", guide, re.DOTALL)
    [call] = re.findall(r"python -c '(.*)'", guide)
    [flags] = re.findall(r"^relais-jobs worker (.*)", guide, re.MULTILINE)
    (tmp_path / "shop.py").write_text(application.replace("127.0.0.1:7700", cluster.addresses[0]))

    worker(*flags.split(), cwd=tmp_path)
    patient_call = call.replace("timeout=30", f"timeout={WAIT}")
    assert subprocess.check_output([sys.executable, "-c", patient_call], cwd=tmp_path, env=cluster.env, text=True) == "5\n"
