"""Represents a job as a Django TaskResult."""

from __future__ import annotations

import traceback
from collections.abc import Sequence
from datetime import datetime
from typing import Any

from django.conf import settings
from django.utils import timezone
from django.utils.dateparse import parse_datetime
from django.utils.module_loading import import_string

from ..app import Relais
from ..jobs import ENDED
from ..values import Json
from ._framework import Status, base

UNKNOWN_ERROR = "relais_jobs.JobFailed"


def new_result(task: Any, id: str, args: Sequence[Any], kwargs: Json) -> Any:
    times = dict.fromkeys(("enqueued_at", "started_at", "finished_at", "last_attempted_at"))
    call = {"task": task, "args": args, "kwargs": kwargs, "backend": task.backend}
    return base.TaskResult(id=id, status=Status.READY, errors=[], worker_ids=[], **call, **times)


def update(result: Any, **fields: object) -> None:
    """Sets fields on a frozen task or result. Django expects only the backend to do this."""
    for name, value in fields.items():
        object.__setattr__(result, name, value)


def stored_fields(app: Relais, job: Json) -> Json:
    """Returns the TaskResult fields that change as the job progresses."""
    attempts = job["attempts"]
    failed = [attempt for attempt in attempts if attempt["outcome"] in ("failed", "timed_out")]

    errors = [_stored_error(attempt["error"], app.job(job["id"])._traceback(attempt)) for attempt in failed]
    if job["error"] and not errors:
        errors = [_stored_error(job["error"], "")]

    return {
        "status": _status(job["state"]),
        "enqueued_at": _time(job["created_at"]),
        "started_at": _time(attempts[0]["started_at"]) if attempts else None,
        "last_attempted_at": _time(attempts[-1]["started_at"]) if attempts else None,
        "finished_at": _time(job["finished_at"]),
        "errors": errors,
        "worker_ids": [attempt["worker"] for attempt in attempts],
        "_return_value": job["result"],
    }


def raised_error(error: BaseException) -> Any:
    path = _importable(f"{type(error).__module__}.{type(error).__qualname__}")
    return base.TaskError(exception_class_path=path, traceback="".join(traceback.format_exception(error)))


def _stored_error(error: Json, traceback: str) -> Any:
    name = error.get("details", {}).get("class", UNKNOWN_ERROR)
    path = _importable(name, f"builtins.{name}", f"relais_jobs.errors.{name}")
    return base.TaskError(exception_class_path=path, traceback=traceback or error["message"])


def _importable(*paths: str) -> str:
    for path in paths:
        try:
            import_string(path)
        except (ImportError, TypeError, ValueError):
            # The cluster has only the end of a long path, which can begin with a dot.
            continue
        return path
    return UNKNOWN_ERROR


def _status(state: str) -> Any:
    if state in ENDED:
        return Status.SUCCESSFUL if state == "succeeded" else Status.FAILED
    return Status.RUNNING if state == "running" else Status.READY


def _time(text: str | None) -> datetime | None:
    time = parse_datetime(text) if text else None
    return timezone.make_naive(time) if time and not settings.USE_TZ else time
