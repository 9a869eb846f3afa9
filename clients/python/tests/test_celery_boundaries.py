"""Which worker gets a Celery task, who sees its state, and what health checks report."""

import json
import socket
import subprocess
import sys
from datetime import datetime

import pytest
from celery import chord
from celery_helpers import WAIT
from conftest import HERE, until
from kombu.serialization import register
from till import make

from relais_jobs import schedules
from relais_jobs.celery import broker_url
from relais_jobs.celery.client import client_for, client_of, label_filter, list_jobs
from relais_jobs.errors import RelaisError

pytestmark = pytest.mark.usefixtures("celery_client")


def workers():
    return client_for({}).transport.send("GET", "workers")["workers"]


def job_of(result):
    [job] = [job for job in list_jobs(client_for({}), label_filter("celery_id", result.id)) if "args" in job["payload"]]
    return job


@pytest.fixture
def deploy(cluster, worker, name):
    """Starts a worker, and returns the sending side of its application. Each test has its own namespaces."""

    def start(site, *flags, url=None, **env):
        url = f"relais://{cluster.addresses[0]}/{site}-{name}" if url is None else url
        app = make(url or None, env.get("APP", "till"), env.get("BACKEND", "relais_jobs.celery:Backend"))
        process = worker("-A", "till", "-c", "1", *flags, SITE=site, URL=url, **env)
        until("the worker", lambda: any(one["name"].endswith(f":{process.pid}") for one in workers()))
        return app

    return start


@pytest.mark.parametrize(
    ("url", "addresses", "namespace"),
    [
        (None, (), "default"),
        ("redis://:p%40ss@old:6379/0", (), "default"),
        ("redis://old/1?ssl_cert_reqs=none", (), "1"),
        ("amqp://guest:guest@old//", (), "default"),
        ("amqp://old/%2F", (), "default"),
        ("amqp://a/staging;amqp://b/staging", (), "staging"),
        (["sentinel://a:26379/2", "sentinel://b:26379"], (), "2"),
        ("relais:///staging", (), "staging"),
        ("relais://a,b:7701/staging", ("http://a:7700", "http://b:7701"), "staging"),
        ("relaiss://[::1]", ("https://[::1]:7700",), "default"),
    ],
)
def test_a_url_names_nodes_and_a_namespace(url, addresses, namespace):
    assert broker_url.read(url)[1:] == (addresses, namespace)


@pytest.mark.parametrize("url", ["relais://:token@a/x", "relais://a/x;relais://b/y", "relais://a/x?token=t"])
def test_a_url_that_could_be_misread_is_rejected(url):
    with pytest.raises(RelaisError):
        broker_url.read(url)


@pytest.mark.parametrize("urls", [(None, None), ("redis://old/0", "redis://old/1"), ("", "redis://old/1")])
def test_staging_never_runs_the_tasks_of_production(deploy, urls):
    apps = {site: deploy(site, url=url) for site, url in zip(("production", "staging"), urls, strict=True)}
    for site, app in apps.items():
        results = [app.tasks["till.site"].delay() for _ in range(10)]
        assert {result.get(WAIT) for result in results} == {site}


def test_one_task_id_has_a_result_in_each_namespace(deploy, name):
    for site in ("production", "staging"):
        app = deploy(site)
        assert app.AsyncResult(name).state == "PENDING"
        assert app.tasks["till.site"].apply_async(task_id=name).get(WAIT) == site


def test_a_job_without_a_namespace_runs_only_in_the_default_one(deploy, name):
    deploy("staging")
    job = client_for({}).call("till.site")
    assert client_for({}).call("till.site", fields={"namespace": f"staging-{name}"}).result(WAIT) == "staging"
    assert job.state() == "queued"
    job.cancel()


def test_a_job_that_0_9_0_queued_runs_in_its_namespace(deploy, name):
    deploy("staging")
    deploy("production")
    for site in ("staging", "production"):
        requires = {"task": "till.site", "labels": {"celery_namespace": f"{site}-{name}"}}
        old = {"kind": "external", "queue": "celery", "requires": requires, "payload": {"args": [], "celery": {}}}
        assert [client_for({}).submit(old).result(WAIT) for _ in range(3)] == [site] * 3


def test_a_routed_queue_is_left_to_the_worker_that_asks_for_it(deploy):
    app = deploy("general")
    booked = app.tasks["till.book"].delay()
    assert app.tasks["close the till"].delay().get(WAIT) == "general"
    assert job_of(booked)["state"] == "queued"

    deploy("ledger", "-Q", "ledger", url=app.conf.broker_url)
    assert booked.get(WAIT) == "ledger"


def test_test_settings_never_reach_the_cluster():
    app = make("memory://")
    sent = app.tasks["till.site"].delay()

    assert not list(list_jobs(client_for({}), label_filter("celery_id", sent.id)))
    with pytest.raises(RelaisError, match="memory://"):
        sent.get(1)


def test_the_latest_state_wins_until_the_task_succeeds(cluster, deploy, name):
    app = deploy("production")
    result = app.tasks["till.count"].delay(name)
    until("the start", lambda: result.state == "STARTED")

    app.backend.store_result(result.id, None, "SEEN")
    assert result.state == "SEEN"
    stored_at = next(list_jobs(client_of(app), label_filter("celery_id", result.id)))["created_at"]
    # A worker learns the cluster's time from its lease, which takes a while to arrive.
    until("a later time", lambda: (app.now() - datetime.fromisoformat(stored_at.replace("Z", "+00:00"))).seconds >= 2)
    (cluster.folder / name).touch()
    until("the progress", lambda: result.state == "COUNTING")

    result.abort()
    assert result.get(WAIT) == "aborted"
    app.backend.store_result(result.id, None, "SEEN")
    assert app.AsyncResult(result.id).state == "SUCCESS"


def test_health_checks_see_the_workers_of_this_application(deploy, name):
    app = deploy("production", "-n", "front@%h", "-l", "warning", "--without-gossip")
    deploy("blog", "-Q", "blog", url=app.conf.broker_url, APP="blog")
    deploy("staging")
    hostname = f"front@{socket.gethostname()}"
    assert app.tasks["till.options"].apply_async(clerk=7).get(WAIT) == [7, hostname]

    app.set_current()
    busy = app.tasks["till.count"].delay(name)
    inspect = app.control.inspect()
    assert until("an active task", lambda: inspect.active()[hostname])[0]["id"] == busy.id
    assert inspect.ping() == app.control.inspect([hostname]).ping() == {hostname: {"ok": "pong"}}
    assert app.control.inspect(["celery@elsewhere"]).ping() is None
    assert "celery" in [queue["name"] for queue in inspect.active_queues()[hostname]]
    assert "close the till" in inspect.registered()[hostname]
    assert inspect.stats()[hostname]["pool"]["max-concurrency"] == 1
    assert list(inspect.query_task(busy.id)[hostname]) == [busy.id]


def test_replies_use_the_serializer_that_the_application_accepts(deploy):
    app = deploy("production")
    register("till", json.dumps, json.loads, "application/x-till", "utf-8")
    app.conf.update(task_serializer="till", accept_content=["till"])
    assert list(app.control.inspect().ping().values()) == [{"ok": "pong"}]


def test_an_option_that_is_not_json_is_left_out_with_a_warning(deploy, caplog):
    app = deploy("production")
    result = app.tasks["till.options"].apply_async(clerk="Ada", drawer=object())
    assert result.get(timeout=WAIT)[0] == "Ada"
    assert "option 'drawer' won't be passed to task" in caplog.text


def test_a_revocation_only_yields_to_a_state_that_was_stored_before_it(cluster, name):
    app = make(f"relais://{cluster.addresses[0]}/{name}")
    app.backend.store_result("started", None, "STARTED")
    app.control.revoke(["started", "unsent"])
    app.backend.store_result("unsent", None, "SENT")
    assert [app.backend.get_state(id) for id in ("started", "unsent")] == ["STARTED", "REVOKED"]


def test_a_retry_by_hand_does_not_count_twice_in_a_chord(cluster, deploy, name):
    app = deploy("production", BACKEND="till:CountingBackend")
    result = chord([app.tasks["till.jam"].s(name)] * 2, app=app)(app.tasks["till.site"].s())
    part = result.parent.results[0]
    until("the failures", lambda: result.state == "FAILURE" and job_of(part)["state"] == "failed")

    cluster.relais("retry", job_of(part)["id"])
    until("the rejection", lambda: "already counted" in str(job_of(part)["error"]))
    assert (cluster.folder / name).read_text() == "ran\n" * 2


def test_each_namespace_has_its_own_schedules(cluster):
    def apply(url, *flags):
        command = [sys.executable, "-B", "-m", "relais_jobs", "apply", "-A", "till", *flags]
        env = cluster.env | {"SITE": "", "URL": url}
        ended = subprocess.run(command, cwd=HERE, env=env, capture_output=True, text=True, timeout=WAIT, check=False)
        return ended.stdout + ended.stderr

    # A schedule from version 0.8 has no namespace.
    job = {"kind": "external", "requires": {"task": "till.site"}, "payload": {}}
    schedules.store(client_for({}), "till", [{"schedule": "till.yearly", "every": "24h", "job": job}], False)
    assert "--project till-1" in apply("redis://old/1")
    assert "update till.yearly" in apply("redis://old/1", "--project", "till")
    assert "unchanged till.yearly" in apply("redis://old/1")

    assert "create till-staging.yearly" in apply("relais:///staging")
    assert "namespace `1`" in apply("relais:///staging", "--project", "till")


def test_a_worker_with_a_token_for_one_queue_does_not_need_the_clusters_default_queue(cluster, worker):
    admin = cluster.relais("token", "create", "--role", "admin", "-o", "quiet").strip()
    cluster.env["RELAIS_TOKEN"] = admin
    token = cluster.relais("token", "create", "--role", "submit", "--queue", "celery", "-o", "quiet").strip()
    worker("-A", "till", "-c", "1", SITE="limited", URL="relais:///limited", RELAIS_TOKEN=token)

    app = make("relais:///limited")
    app.conf.broker_transport_options = {"token": token}
    assert app.tasks["till.site"].delay().get(WAIT) == "limited"
