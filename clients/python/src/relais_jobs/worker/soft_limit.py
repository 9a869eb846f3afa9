"""Raises `SoftTimeout` in a coroutine, at its current `await`."""

from __future__ import annotations

import asyncio
import sys
import types
from collections.abc import Coroutine, Generator
from typing import Any

from .. import errors
from ..current import CurrentJob
from ..execution import End

# The pause while middleware runs in place of the function, in seconds.
PAUSE = 0.05


class SoftTimeout(errors.SoftTimeout, asyncio.CancelledError):
    """Also inherits from `CancelledError`, which asyncio's locks and task groups need in order to clean up."""

    # The job's error has the same type as that of a plain function.
    __module__ = errors.__name__


class SoftLimit:
    """Cancels the task at the time limit. The coroutine receives `SoftTimeout` instead of a plain `CancelledError`."""

    def __init__(self, task: asyncio.Task[None], job: CurrentJob, seconds: float) -> None:
        self.task = task
        self.job = job
        self.seconds = seconds
        self.is_due = False
        self.has_raised = False
        self.timer = task.get_loop().call_later(seconds, self._expire)

    def _expire(self) -> None:
        if self.job.in_function:
            self.is_due = True
            self.task.cancel()
        else:
            self.timer = self.task.get_loop().call_later(PAUSE, self._expire)

    def lift(self) -> None:
        self.is_due = False
        self.timer.cancel()

    @types.coroutine
    def run(self, coroutine: Coroutine[Any, Any, End]) -> Generator[Any, None, End]:
        thrown: BaseException | None = None
        while True:
            try:
                awaited = coroutine.send(None) if thrown is None else coroutine.throw(thrown)
            except StopIteration as stop:
                self.lift()
                end: End = stop.value
                return end

            try:
                yield awaited
                thrown = None
            except BaseException as error:  # noqa: BLE001 - the coroutine gets it
                thrown = self._replace(error)

    def _replace(self, error: BaseException) -> BaseException:
        if not (self.is_due and isinstance(error, asyncio.CancelledError)):
            return error

        self.is_due = False
        self.has_raised = True
        if sys.version_info >= (3, 11):
            self.task.uncancel()
        return SoftTimeout(f"the task exceeded its soft_timeout of {self.seconds:g}s")
