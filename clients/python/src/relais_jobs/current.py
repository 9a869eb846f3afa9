"""Gives a running task access to its job."""

from __future__ import annotations

import asyncio
import json
import math
import time
from collections.abc import Callable
from contextvars import ContextVar
from typing import Any

from . import retries
from .errors import Cancelled, Fail, Postpone, Retry, SoftTimeout
from .values import Json, check, encode, printable

PROGRESS_BYTES_MAX, CHECKPOINT_BYTES_MAX = 1 << 10, 4 << 10


class CurrentJob:
    """The running task's job and current attempt.

    `attempt` is the attempt number, starting at 1, and counts every lease. `retries` only counts earlier attempts that
    failed. `fence` is a fencing token that increases with each attempt. `secrets` contains the values requested with
    the `secrets` option. `args`, `kwargs` and `result` are in their JSON form.
    """

    def __init__(self, order: Json, report: Callable[[str, str], None], is_cancelled: Callable[[], bool]) -> None:
        self.id: str = order["id"]
        self.attempt: int = order["attempt"]
        self.fence: int = order["fence"]
        # Error trackers send the local variables of a traceback, and `order` is one of them.
        self.secrets: dict[str, str] = order.pop("secrets")
        self.task: str = order["task"]
        self.queue: str = order["queue"]
        self.args: list[Any] = order["args"]
        self.kwargs: Json = order["kwargs"]
        self.metadata: Json = order["metadata"]
        self.retries: int = order["retries"]
        self.max_retries: int = order["max_retries"]
        self.retry_on: tuple[type[BaseException], ...] = (BaseException,)
        self.result: Any = None

        # These tell the worker how to stop the task.
        self.in_function = False
        self.polls_cancel = False
        self.has_seen_cancel = False
        # Whether the worker has stopped another coroutine of this process.
        self.follows_other_stop: Callable[[], bool] = lambda: False

        self._policy = {name: order.get(name, ()) for name in ("retries", "max_retries", "non_retryable")}
        self._at_most_once: bool = order.get("at_most_once", False)
        self._checkpoint: str | None = order["checkpoint"]
        self._timeout_at: float = order.get("timeout_at", math.inf)
        self._report = report
        self._is_cancelled = is_cancelled

    @property
    def has_timed_out(self) -> bool:
        """Whether the attempt has reached its `timeout`."""
        return time.monotonic() >= self._timeout_at

    def is_retryable(self, error: BaseException) -> bool:
        return isinstance(error, (Retry, *self.retry_on)) and not isinstance(error, Fail)

    def is_hit_by_other_stop(self, error: BaseException) -> bool:
        """Returns whether this task may have been cancelled only because it shares an awaitable with a stopped task."""
        if not isinstance(error, asyncio.CancelledError) or isinstance(error, SoftTimeout) or self._at_most_once:
            return False
        return self.follows_other_stop() and not self._is_cancelled()

    def will_retry(self, error: BaseException) -> bool:
        """Returns whether the job will get another attempt if the current attempt raises `error`."""
        is_stopped = self.has_seen_cancel or self._is_cancelled()
        if self.has_timed_out and (is_stopped or self.is_retryable(error)):
            # The cluster counts this as a timeout, whatever the task has raised.
            return retries.follows(self._policy, None)
        if is_stopped and isinstance(error, (Cancelled, asyncio.CancelledError)):
            return False

        if isinstance(error, Postpone) or self.is_hit_by_other_stop(error):
            return True
        return self.is_retryable(error) and retries.follows(self._policy, retries.type_of(error))

    def progress(self, text: object) -> None:
        """Reports the task's progress as text, such as "40%"."""
        self._report("progress", printable(str(text)).encode()[:PROGRESS_BYTES_MAX].decode(errors="ignore"))

    @property
    def checkpoint(self) -> Any:
        """The last value saved by this attempt or an earlier one, or None."""
        return None if self._checkpoint is None else json.loads(self._checkpoint)

    def save_checkpoint(self, value: object) -> None:
        """Saves up to 4 KiB of JSON in the background. After a crash, the next attempt may see an older value."""
        check(value, "the checkpoint")
        data = encode(value)
        if len(data) > CHECKPOINT_BYTES_MAX:
            raise ValueError(
                f"the checkpoint is {len(data)} bytes, but the limit is 4 KiB; save only a position, not the data "
                "itself"
            )
        self._checkpoint = data.decode()
        self._report("checkpoint", self._checkpoint)

    @property
    def cancelled(self) -> bool:
        """Whether the task should stop. After this returns True, the attempt can no longer succeed."""
        self.polls_cancel = True
        self.has_seen_cancel = self.has_seen_cancel or self._is_cancelled()
        return self.has_seen_cancel


running: ContextVar[CurrentJob] = ContextVar("running")
# The job of a process that runs one at a time, so that the threads of its task find it, too.
of_process: list[CurrentJob] = []


def current_job() -> CurrentJob:
    """Returns the calling task's job."""
    job = running.get(of_process[0] if of_process else None)
    if job is None:
        raise RuntimeError(
            "current_job() was called outside a task; in tests, submit the task inside `relais_jobs.testing.local(app)`"
        )
    return job
