"""Reads a job's earlier attempts to count the task's retries and to find any recent crashes or interruptions."""

from __future__ import annotations

from typing import NamedTuple

from ..values import Json

RETRY_TYPE = "Retry"


class Mishap:
    """The kinds of attempt failure that Celery's tracer can't detect."""

    LOST_WORKER = "lost_worker"
    DEAD_PROCESS = "dead_process"
    TIME_LIMIT = "time_limit"


# By the type of the error that the worker has reported.
_MISHAPS = {
    "Interrupted": Mishap.LOST_WORKER,
    "ProcessDied": Mishap.DEAD_PROCESS,
    "SystemExit": Mishap.DEAD_PROCESS,
    "TimeLimitExceeded": Mishap.TIME_LIMIT,
}


class History(NamedTuple):
    # How often the task has called `retry()` in this job.
    retries: int
    # The kind and the description of the last attempt, if that was a mishap, and how many came in a row.
    mishap: tuple[str, str] | None
    mishaps: int
    # Whether a worker has had this very message before.
    is_redelivered: bool


def history_of(job: Json, failures: int) -> History:
    """Returns the history since the last manual retry. Ignores released attempts, which are always safe to repeat."""
    began = max((ending["finished_at"] for ending in job.get("endings") or ()), default="")
    ended = [one for one in job.get("attempts") or () if one["outcome"] and one["finished_at"] > began]
    is_redelivered = bool(ended) and _error_type(ended[-1]) != RETRY_TYPE
    attempts = [one for one in ended if one["outcome"] != "cancelled"]

    other_failures = sum(one["outcome"] != "lost" and _error_type(one) != RETRY_TYPE for one in attempts)
    in_a_row = []
    for attempt in reversed(attempts):
        if not (mishap := _mishap_of(attempt)):
            break
        in_a_row.append(mishap)
    return History(max(0, failures - other_failures), next(iter(in_a_row), None), len(in_a_row), is_redelivered)


def _error_type(attempt: Json) -> str:
    return str(attempt["error"]["message"].partition(":")[0]) if attempt["error"] else ""


def _mishap_of(attempt: Json) -> tuple[str, str] | None:
    if attempt["outcome"] == "lost":
        return Mishap.LOST_WORKER, f"worker {attempt['worker']} was lost"

    kind = _MISHAPS.get(_error_type(attempt))
    if kind is None:
        return None
    return kind, attempt["error"]["message"].partition(";")[0].removeprefix("ProcessDied: ")
