"""A Celery application whose URL, name and result backend come from the environment, as in most deployments."""

import os
import time
from pathlib import Path

from celery import Celery
from celery.backends.filesystem import FilesystemBackend
from celery.contrib.abortable import AbortableTask


class CountingBackend(FilesystemBackend):
    """Counts the ends of a chord's tasks, like the backends for Redis and Django."""

    implements_incr = True

    def __init__(self, **options):
        super().__init__(**options | {"url": f"file://{os.environ['FOLDER']}"})

    def incr(self, key):
        count = int(self.get(key) or 0) + 1
        self.set(key, str(count))
        return count


def make(url=None, name="till", backend="relais_jobs.celery:Backend"):
    app = Celery(name, broker=url, backend=backend)
    app.conf.broker_transport = "relais_jobs.celery:Transport"
    app.conf.task_routes = {"till.book": {"queue": "ledger"}}
    app.conf.beat_schedule = {"yearly": {"task": "till.site", "schedule": 365 * 86_400}}

    for task_name in ("till.site", "till.book", "close the till"):
        app.task(name=task_name, shared=False)(site)
    app.task(name="till.options", shared=False, bind=True)(options)
    app.task(name="till.count", shared=False, bind=True, base=AbortableTask, track_started=True)(count)
    app.task(name="till.jam", shared=False)(jam)
    return app


def site(*_):
    return os.environ["SITE"]


def options(self):
    return [self.request.properties.get("clerk"), self.request.hostname]


def count(self, name):
    """Reports progress once its file appears, and then runs until it is aborted."""
    while not Path(os.environ["FOLDER"], name).exists():
        time.sleep(0.02)
    self.update_state(state="COUNTING")
    while not self.is_aborted():
        time.sleep(0.02)
    return "aborted"


def jam(name):
    with Path(os.environ["FOLDER"], name).open("a") as file:
        file.write("ran\n")
    raise ValueError("jammed")


if "SITE" in os.environ:
    app = make(
        os.environ.get("URL"), os.environ.get("APP", "till"), os.environ.get("BACKEND", "relais_jobs.celery:Backend")
    )
