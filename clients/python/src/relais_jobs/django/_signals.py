"""Sends `task_started` and `task_finished` for each attempt, with the result that the cluster will store."""

from __future__ import annotations

import os
import socket
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Any

from django.utils import timezone

from ..app import Relais
from ..current import CurrentJob
from ..errors import Cancelled, Postpone, RelaisError
from ..jobs import ENDED
from ..middleware import Middleware
from ..values import Json
from ._framework import Status, signals
from ._results import new_result, raised_error, stored_fields, update

running_result: ContextVar[Any] = ContextVar("running_result")


class Signals(Middleware):
    """Wraps the application's middleware, because that middleware can fail an attempt after the task has returned."""

    def __init__(self, app: Relais) -> None:
        self._app = app

    @contextmanager
    def run(self, job: CurrentJob) -> Iterator[None]:
        own = self._app.tasks.get(job.task)
        task = getattr(own.function, "django_task", None) if own else None
        if task is None:
            yield
            return

        sender = type(task.get_backend())
        result = self._started(task, job)
        token = running_result.set(result)
        try:
            signals.task_started.send(sender, task_result=result)
            yield
        except BaseException as error:
            self._note_error(result, job, error)
            raise
        else:
            update(result, status=Status.SUCCESSFUL, finished_at=timezone.now(), _return_value=job.result)
        finally:
            running_result.reset(token)
            # A receiver that raises must not undo what the others have heard.
            signals.task_finished.send_robust(sender, task_result=result)

    def _started(self, task: Any, job: CurrentJob) -> Any:
        result = new_result(task, job.id, job.args, job.kwargs)
        now = timezone.now()
        update(result, started_at=now, last_attempted_at=now)

        # Only the cluster knows the errors of earlier attempts.
        if job.retries and (stored := self._stored(job)):
            update(result, **stored_fields(self._app, stored))

        # The context counts the attempts by their workers.
        workers = [""] * (job.attempt - 1) + [f"{socket.gethostname()}:{os.getppid()}"]
        update(result, status=Status.RUNNING, worker_ids=workers)
        return result

    def _note_error(self, result: Any, job: CurrentJob, error: BaseException) -> None:
        if isinstance(error, Cancelled) and job.cancelled:
            stored = self._stored(job)
            runs_again = stored is None or _outlives_stop(job, stored)
            is_failure = stored is not None and (job.has_timed_out or not runs_again)
        else:
            runs_again = job.will_retry(error)
            is_failure = not isinstance(error, Postpone)

        if is_failure:
            result.errors.append(raised_error(error))
        if runs_again:
            update(result, status=Status.READY)
        else:
            update(result, status=Status.FAILED, finished_at=timezone.now())

    def _stored(self, job: CurrentJob) -> Json | None:
        """Returns the job as stored in the cluster.

        Returns None if the cluster is unreachable, if the token lacks read access, or in a test without a cluster.
        """
        try:
            stored = self._app.job(job.id).info()
        except RelaisError:
            return None
        return stored if "created_at" in stored else None


def _outlives_stop(job: CurrentJob, stored: Json) -> bool:
    if stored["cancel_requested"] or stored["state"] in ENDED:
        return False
    if job.has_timed_out:
        return job.retries < job.max_retries and "timeout" not in stored["retry"]["non_retryable"]
    return bool(stored["retry"]["on_lost"] == "retry")
