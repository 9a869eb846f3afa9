"""Middleware that wraps all of an application's submissions and task attempts."""

from __future__ import annotations

from contextlib import AbstractContextManager, nullcontext

from .current import CurrentJob
from .values import Json


class Middleware:
    """Base class for middleware. Override the methods that you need, and pass an instance to `app.use`.

    Implement `submit` and `run` with `contextlib.contextmanager`. `run` is used for both plain functions and
    coroutines.
    """

    def submit(self, spec: Json) -> AbstractContextManager[object]:
        """Wraps the submission of a job. It can modify `spec`, and the task can read anything in `spec["metadata"]`."""
        return nullcontext()

    def run(self, job: CurrentJob) -> AbstractContextManager[object]:
        """Wraps an attempt.

        It sees any exception and can raise a different one, but can't turn a failure into a success.
        """
        return nullcontext()

    def process_started(self) -> None:
        """Called in each task process before it runs its first task."""

    def process_stopping(self) -> None:
        """Called before a task process exits, unless the process is killed."""
