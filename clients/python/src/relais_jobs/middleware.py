"""Code that an application puts around all its submits and tasks."""

from __future__ import annotations

from contextlib import AbstractContextManager, nullcontext

from .current import CurrentJob
from .values import Json


class Middleware:
    """Override the methods that you need, and pass an instance to `app.use`.

    Write `submit` and `run` with `contextlib.contextmanager`. The same `run` serves plain functions and coroutines.
    """

    def submit(self, spec: Json) -> AbstractContextManager[object]:
        """Surrounds the submit of a job. It may change `spec`, and `spec["metadata"]` reaches the task."""
        return nullcontext()

    def run(self, job: CurrentJob) -> AbstractContextManager[object]:
        """Surrounds an attempt. It sees each exception and may raise another, but can't turn one into a success."""
        return nullcontext()

    def process_started(self) -> None:
        """Is called in each process of a worker, before its first task."""

    def process_stopping(self) -> None:
        """Is called before such a process exits, unless it is killed."""
