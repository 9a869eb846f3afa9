"""Every committed order gets exactly one job, and no other order gets one."""

import json
import signal
import sqlite3
import subprocess
import sys
import time

import psycopg
import pytest
from conftest import HERE, IS_LONG, until
from postgres import Postgres

from relais_jobs import Relais
from relais_jobs.celery.client import list_jobs

NODES = 3
ORDERS, CUT_OFF_SECONDS = (10_000, 60) if IS_LONG else (1_500, 3)


def arguments_of(cluster, task):
    jobs = list_jobs(Relais(cluster.addresses, retry_for=60), f"task={task}&fields=payload")
    return sorted(job["payload"]["args"][0] for job in jobs)


@pytest.fixture
def database(cluster):
    server = Postgres(cluster.hosts["n1"])
    env = server.env
    cluster.relais("secrets", "set", "shop", input=env["PGPASSWORD"])
    settings = [f"host={env['PGHOST']}", f"port={env['PGPORT']}", "user=shop", "database=postgres", "tls=off"]
    cluster.relais("connections", "set", "shop", "postgres", *settings, "outbox=relais_outbox", "--secret=password=shop")

    login = {"host": env["PGHOST"], "port": env["PGPORT"], "user": "shop", "password": env["PGPASSWORD"]}
    with psycopg.connect(dbname="postgres", autocommit=True, **login) as connection:
        until("the table", lambda: connection.execute("SELECT to_regclass('relais_outbox')").fetchone()[0])
        connection.execute("CREATE TABLE orders (id serial PRIMARY KEY)")
        yield env, connection
    cluster.relais("connections", "set", "shop", "postgres", *settings, "outbox=none", "--secret=password=shop")
    cluster.relais("connections", "delete", "shop")
    server.close()


def test_orders_get_one_job_each_through_an_outage_and_kills(cluster, database):
    env, connection = database
    env = cluster.env | env | {"RELAIS_ADDR": ",".join(cluster.addresses)}

    def value(query):
        return connection.execute(query).fetchone()[0]

    def start_shop(fraction):
        """Stops a little after this share of all orders, so that each fault finds the application at work."""
        command = [sys.executable, "checkout.py", str(int(ORDERS * (fraction + 0.05)))]
        shop = subprocess.Popen(command, cwd=HERE, env=env)
        cluster.workers.append(shop)
        until("more orders", lambda: value("SELECT last_value FROM orders_id_seq") >= ORDERS * fraction, limit=600)
        return shop

    def kill_dispatcher():
        name = cluster.await_whole()
        cluster.kill(name)
        cluster.start(name)

    start_shop(0.1).kill()
    shop = start_shop(0.2)
    kill_dispatcher()
    shop.kill()

    for node in cluster.nodes.values():
        node.send_signal(signal.SIGSTOP)
    cut_at = time.monotonic()
    start_shop(0.5).kill()
    start_shop(0.8).kill()
    assert value("SELECT count(*) FROM relais_outbox") > ORDERS / 4
    time.sleep(max(0, cut_at + CUT_OFF_SECONDS - time.monotonic()))
    for node in cluster.nodes.values():
        node.send_signal(signal.SIGCONT)

    kill_dispatcher()
    assert start_shop(0.95).wait(600) == 0
    until("an empty outbox", lambda: value("SELECT count(*) FROM relais_outbox") == 0)
    committed = [order for (order,) in connection.execute("SELECT id FROM orders ORDER BY id")]
    assert len(committed) > ORDERS / 2
    assert arguments_of(cluster, "checkout.charge") == committed


DJANGO = """
import sys, django
from django.conf import settings
from django.db import transaction
from relais_jobs import Relais, RelaisError
from relais_jobs.django import submit_in_transaction
from relais_jobs.testing import local

settings.configure(DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": sys.argv[1]}})
django.setup()
app = Relais()

@app.task(name="confirm")
def confirm(order): ...

with transaction.atomic():
    submit_in_transaction(confirm.bind(int(sys.argv[2])))
    with transaction.atomic():
        submit_in_transaction(confirm.bind(-1))
        transaction.set_rollback(True)

with local(app) as jobs, transaction.atomic():
    submit_in_transaction(confirm.bind(-2), table="missing")
assert len(jobs) == 1

try:
    submit_in_transaction(confirm.bind(-3), table="missing")
except RelaisError as error:
    print(error)
"""


def test_django_commits_although_it_cannot_reach_the_cluster(cluster, tmp_path):
    file = tmp_path / "shop.db"
    connection = sqlite3.connect(file, timeout=60, isolation_level=None)
    connection.execute("CREATE TABLE orders (id)")
    cluster.relais("connections", "set", "lite", "sqlite", f"path={file}", "outbox=relais_outbox")
    until("the table", lambda: connection.execute("SELECT 1 FROM sqlite_master WHERE name LIKE 'relais%'").fetchone())

    nobody_listens = f"{cluster.hosts['n1']}:7791"
    for order, address in enumerate([cluster.addresses[0], nobody_listens]):
        env = cluster.env | {"RELAIS_ADDR": address}
        said = subprocess.check_output([sys.executable, "-c", DJANGO, file, str(order)], env=env, text=True)
        assert "outbox=missing" in said

    until("an empty outbox", lambda: not connection.execute("SELECT 1 FROM relais_outbox").fetchone())
    assert arguments_of(cluster, "confirm") == [0, 1]
    assert "outbox" not in cluster.relais("alerts")

    change = ["connections", "set", "lite", "sqlite", f"path={file}"]
    with pytest.raises(subprocess.CalledProcessError):
        cluster.relais(*change)
    with pytest.raises(subprocess.CalledProcessError):
        cluster.relais("connections", "delete", "lite")
    assert "relais_outbox" in cluster.relais("connections", "show", "lite")
    cluster.relais(*change, "outbox=none")
    assert "outbox" not in json.loads(cluster.relais("connections", "show", "lite", "-o", "json"))
    cluster.relais(*change)
