"""The errors that callers get, and the exceptions by which a task says how to go on."""

from __future__ import annotations

from .values import Duration, Json

# The line before the traceback in the output of a failed attempt.
TRACEBACK_TITLE = "The task has raised an exception:\n"


class RelaisError(Exception):
    """The base of the errors of this library."""


class Unreachable(RelaisError):
    """No node has answered in time. A submit may have been stored: repeat it with the same `key`."""


class RequestRefused(RelaisError):
    """The cluster has refused a request. `problem` is its answer."""

    def __init__(self, status: int, problem: Json) -> None:
        super().__init__(status, problem)
        self.status, self.problem = status, problem

    def __str__(self) -> str:
        fields = "; ".join(f"{error['pointer']} {error['detail']}".strip() for error in self.problem.get("errors", []))
        return fields or str(self.problem.get("detail", f"the status is {self.status}"))


class JobFailed(RelaisError):
    """A job, a group or a run has failed, was cancelled or has expired. `state` says which."""

    def __init__(self, id: str, state: str, message: str, traceback: str = "") -> None:
        super().__init__(id, state, message, traceback)
        self.id, self.state, self.message, self.traceback = id, state, message, traceback

    def __str__(self) -> str:
        return f"{self.id} has the state {self.state}: {self.message}\n\n{self.traceback}".rstrip()


class Fail(Exception):
    """Fails the job for good, also if it has retries left."""


class InvalidResult(Fail):
    """The task has done its work, but its result can't be stored. A retry would end in the same way."""


class SoftTimeout(Exception):
    """Is raised in a task at its `soft_timeout`. The task may catch it, and still succeed."""


class Cancelled(BaseException):
    """Is raised in a plain function that must stop, so that it can clean up. `except Exception` does not catch it."""


class Retry(Exception):
    """Fails this attempt like any exception, but names the time until the next one."""

    def __init__(self, message: str = "the task has asked for a retry", *, after: Duration) -> None:
        super().__init__(message)
        self.after = after


class Postpone(Exception):
    """Runs the task again later. It is no failure, and uses none of the retries."""

    def __init__(self, after: Duration) -> None:
        super().__init__(after)
        self.after = after
