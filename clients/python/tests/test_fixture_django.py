"""The fixture `relais_node` in a Django project, whose worker must never touch the development database."""

import os
import sqlite3
import subprocess
import sys
from contextlib import closing

SETTINGS = """
def sqlite(name, **test):
    return {"ENGINE": "django.db.backends.sqlite3", "NAME": name, "TEST": test}

DATABASES = {
    "default": sqlite("development.db", NAME="for-tests.db"),
    "replica": sqlite("development.db", MIRROR="default"),
    "memory": sqlite("development.db", DEPENDENCIES=[]),
    "unused": sqlite("development.db", NAME="never-created.db"),
}
"""

TASKS = """
from django.db import connections
from relais_jobs import Relais
from relais_jobs.django import Django

app = Relais()
app.use(Django())

@app.task(retries=3, retry_delay="1h")
def empty(alias):
    return connections[alias].cursor().execute("DELETE FROM books").rowcount
"""

TESTS = """
import django, pytest
from django.db import connection, transaction
from django.test.utils import setup_databases
from relais_jobs import JobFailed
from tasks import empty

def refused(alias, reason):
    with pytest.raises(JobFailed, match=f"isn't allowed to use database '{alias}'.*{reason}"):
        empty.submit(alias).result(60)

def test_before_django_is_set_up(relais_node):
    relais_node.start_worker("tasks:app")
    refused("default", "no test database")

def test_with_test_databases(relais_node):
    django.setup()
    setup_databases(0, False, aliases={"default", "replica", "memory"}, serialized_aliases=())
    connection.cursor().execute("CREATE TABLE books (title)")
    relais_node.start_worker("tasks:app")

    for alias in ("default", "replica"):
        connection.cursor().execute("INSERT INTO books VALUES ('Emma'), ('Persuasion')")
        assert empty.submit(alias).result(60) == 2
    refused("memory", "in memory, so only pytest")
    refused("unused", "no test database")

def test_in_a_transaction(relais_node):
    with transaction.atomic():
        relais_node.start_worker("tasks:app")
    refused("default", "runs in a transaction")

@pytest.mark.parametrize("how", ["variable", "argument"])
def test_with_settings_of_its_own(relais_node, monkeypatch, how):
    if how == "variable":
        monkeypatch.setenv("DJANGO_SETTINGS_MODULE", "scratch_settings")
        relais_node.start_worker("tasks:app")
    else:
        relais_node.start_worker("scratch_tasks:app", test_databases=False)
    assert empty.submit("default").result(60) == (1 if how == "variable" else 0)
"""

SCRATCH_TASKS = """
import os
os.environ["DJANGO_SETTINGS_MODULE"] = "scratch_settings"
from tasks import app
"""


def query(database, script):
    with closing(sqlite3.connect(database, isolation_level=None)) as connection:
        return [connection.execute(statement).fetchall() for statement in script.split(";")][-1]


def test_the_worker_uses_the_databases_of_its_test_or_none(tmp_path):
    files = {"settings": SETTINGS, "tasks": TASKS, "test_app": TESTS, "scratch_tasks": SCRATCH_TASKS}
    files["scratch_settings"] = SETTINGS.replace("development.db", "scratch.db")
    for name, code in files.items():
        (tmp_path / f"{name}.py").write_text(code)
    for name in ("development.db", "scratch.db"):
        query(tmp_path / name, "CREATE TABLE books (title); INSERT INTO books VALUES ('Sanditon')")

    command = [sys.executable, "-m", "pytest", "-p", "relais_jobs.pytest_plugin", "-p", "no:django", "--basetemp", "tmp"]
    ended = subprocess.run(command, cwd=tmp_path, env=os.environ | {"DJANGO_SETTINGS_MODULE": "settings"}, check=False)

    assert query(tmp_path / "development.db", "SELECT title FROM books") == [("Sanditon",)]
    assert ended.returncode == 0
