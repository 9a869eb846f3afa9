"""The Celery application whose tasks wait in the archives. Their names and arguments must not change."""

import json
import sys
import time
from typing import Any

from celery import Celery, chord  # type: ignore[import-not-found]

app = Celery("kitchen", backend="relais_jobs.celery:Backend")
app.conf.broker_transport = "relais_jobs.celery:Transport"
app.conf.beat_schedule = {"yearly": {"task": "kitchen.add", "schedule": 365 * 86_400, "args": [0, 0]}}


def add(first: int, second: int) -> int:
    return first + second


def total(numbers: list[int]) -> int:
    return sum(numbers)


def retry_once(task: Any) -> int:
    if task.request.retries == 0:
        raise task.retry(countdown=3_600)
    return int(task.request.retries)


def hang() -> None:
    time.sleep(3_600)


add_task = app.task(add, name="kitchen.add")
total_task = app.task(total, name="kitchen.total")
retry_task = app.task(retry_once, name="kitchen.retry_once", bind=True)
hang_task = app.task(hang, name="kitchen.hang")


def send_interrupted() -> dict[str, str]:
    return {"retried": retry_task.delay().id, "lost": hang_task.delay().id}


def send_queued() -> dict[str, str]:
    return {
        "queued": add_task.delay(2, 3).id,
        "chain": (add_task.s(1, 2) | add_task.s(10)).delay().id,
        "chord": chord([add_task.s(1, 1), add_task.s(2, 2)], total_task.s()).delay().id,
    }


def await_results(*task_ids: str) -> list[Any]:
    """Returns the result of each task, or the name of its exception."""
    results = [app.AsyncResult(task_id).get(timeout=120, propagate=False) for task_id in task_ids]
    return [type(result).__name__ if isinstance(result, Exception) else result for result in results]


if __name__ == "__main__":
    print(json.dumps(globals()[sys.argv[1]](*sys.argv[2:])))
