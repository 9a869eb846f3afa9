"""Errors raised to callers, and exceptions that a task raises to control what happens next."""

from __future__ import annotations

from .values import Duration, Json

# The line before the traceback in the output of a failed attempt.
TRACEBACK_TITLE = "The task has raised an exception:\n"


class RelaisError(Exception):
    """Base class for this library's client errors."""


class Unreachable(RelaisError):
    """No node responded in time. The job may still have been stored, so resubmit it with the same `key`."""


class RequestRefused(RelaisError):
    """The cluster rejected a request. `status` is the HTTP status, and `problem` is the response body."""

    def __init__(self, status: int, problem: Json) -> None:
        super().__init__(status, problem)
        self.status, self.problem = status, problem

    def __str__(self) -> str:
        fields = "; ".join(f"{error['pointer']} {error['detail']}".strip() for error in self.problem.get("errors", []))
        return fields or str(self.problem.get("detail", f"HTTP status {self.status}"))


class JobFailed(RelaisError):
    """A job, group or run failed, expired or was cancelled. `state` contains its final state."""

    def __init__(self, id: str, state: str, message: str, traceback: str = "") -> None:
        super().__init__(id, state, message, traceback)
        self.id, self.state, self.message, self.traceback = id, state, message, traceback

    def __str__(self) -> str:
        return f"{self.id} finished in state {self.state}: {self.message}\n\n{self.traceback}".rstrip()


class Fail(Exception):
    """Raise this in a task to fail its job permanently, even if it has retries left."""


class InvalidResult(Fail):
    """The task finished, but its result can't be stored. The task isn't retried, as it would fail the same way."""


class SoftTimeout(Exception):
    """Raised inside a task when it reaches its `soft_timeout`. The task can catch it and still succeed."""


class Cancelled(BaseException):
    """Raised inside a plain function to stop it while allowing cleanup. Not caught by `except Exception`."""


class Retry(Exception):
    """Raise this in a task to fail the current attempt. `after` sets the delay before the retry.

    With `pause_share`, all jobs with this job's queue and `share` wait that long.
    """

    def __init__(
        self, message: str = "the task requested a retry", *, after: Duration, pause_share: bool = False
    ) -> None:
        super().__init__(message)
        self.after = after
        self.pause_share = pause_share


class Postpone(Exception):
    """Raise this in a task to run it again later. It doesn't count as a failure or use up a retry.

    With `pause_share`, all jobs with this job's queue and `share` wait that long.
    """

    def __init__(self, after: Duration, *, pause_share: bool = False) -> None:
        super().__init__(after)
        self.after = after
        self.pause_share = pause_share
