"""A project as `django-admin` makes it, with its development server."""

import json
import subprocess
import sys
import urllib.request

import django
from conftest import until

from relais_jobs import Relais

PACKAGE = "django.tasks" if django.VERSION >= (6, 0) else "django_tasks"
SETTINGS = """
ALLOWED_HOSTS = ["*"]
INSTALLED_APPS += ["mysite"]
TASKS = {"default": {"BACKEND": "relais_jobs.django.RelaisBackend", "OPTIONS": {"retries": 1, "retry_delay": 0}}}
"""
TASKS = f"""
from django.contrib.auth.models import User
from {PACKAGE} import task

@task(takes_context=True, priority=10)
def register(context, name):
    return [User.objects.create(username=name).username, context.attempt > 0]
"""
URLS = """
from django.http import JsonResponse
from django.urls import path
from .tasks import register

def enqueue(request, name):
    return JsonResponse({"id": register.enqueue(name).id})

def show(request, id):
    result = register.get_result(id)
    value = result.return_value if result.status == "SUCCESSFUL" else None
    errors = [error.exception_class.__name__ for error in result.errors if "Traceback" in error.traceback]
    return JsonResponse({"ended": result.is_finished, "args": result.args, "value": value, "errors": errors})

urlpatterns = [path("enqueue/<name>", enqueue), path("show/<id>", show)]
"""
WITHOUT_MIDDLEWARE = """
from asgiref.sync import sync_to_async
from django.conf import settings
from django.db import connection
from relais_jobs import Relais

settings.configure(DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "notes.db"}})
app = Relais()

@app.task
def plain():
    connection.cursor().execute("CREATE TEMPORARY TABLE once_for_each_connection (id)")

@app.task
async def coroutine():
    await sync_to_async(plain.function)()
"""


def test_an_app_without_the_middleware_gets_fresh_connections(cluster, worker, tmp_path):
    (tmp_path / "notes.py").write_text(WITHOUT_MIDDLEWARE)
    worker("notes:app", "--concurrency", "1", cwd=tmp_path)

    client = Relais(cluster.addresses[0], retry_for=60)
    for task in ["notes.plain", "notes.coroutine"] * 2:
        client.call(task).result(90)


def test_a_view_enqueues_a_task_and_another_reads_its_result(cluster, worker, tmp_path):
    subprocess.run([sys.executable, "-m", "django", "startproject", "mysite", tmp_path], check=True)
    with (tmp_path / "mysite/settings.py").open("a") as settings:
        settings.write(SETTINGS)
    (tmp_path / "mysite/tasks.py").write_text(TASKS)
    (tmp_path / "mysite/urls.py").write_text(URLS)
    manage, address = [sys.executable, "manage.py"], f"{cluster.hosts['n1']}:7792"
    subprocess.run([*manage, "migrate"], cwd=tmp_path, check=True)
    cluster.workers.append(
        subprocess.Popen([*manage, "runserver", "--noreload", address], cwd=tmp_path, env=cluster.env)
    )
    worker("relais_jobs.django:default", "--concurrency", "1", cwd=tmp_path, DJANGO_SETTINGS_MODULE="mysite.settings")

    def get(path):
        try:
            with urllib.request.urlopen(f"http://{address}/{path}", timeout=60) as answer:
                return json.load(answer)
        except urllib.error.URLError as error:
            if not isinstance(error.reason, ConnectionRefusedError):
                raise

    def register():
        id = until("the server", lambda: get("enqueue/test"))["id"]
        until("the end of the task", lambda: get(f"show/{id}")["ended"])
        return get(f"show/{id}")

    assert register() == {"ended": True, "args": ["test"], "value": ["test", True], "errors": []}
    assert register() == {"ended": True, "args": ["test"], "value": None, "errors": ["IntegrityError"] * 2}
