"""The message that this process is handling. The transport and the backend record the attempt's state here."""

from __future__ import annotations

import time
from dataclasses import dataclass, field
from datetime import datetime, timezone
from typing import Any

from ..current import CurrentJob
from ..values import Json
from .messages import Message


@dataclass
class Delivery:
    job: CurrentJob
    message: Message
    # Whether Celery has sent the message, and not a workflow or another client.
    is_from_celery: bool
    # The cluster's time, in seconds since 1970, minus this machine's monotonic clock.
    clock_offset: float

    # The last state that the task has stored, and the result of the job that stands for it.
    status: str | None = None
    result: Any = None
    # The record that has its progress, if that is too long for the job.
    progress_record: tuple[str, Json] | None = None
    # The message of `retry()`. It usually becomes the next attempt of this job.
    retry: Message | None = None
    has_failed: bool = False
    used_keys: set[str] = field(default_factory=set)
    # For a chord: the jobs of its header that have succeeded, by their task's id, and why its body does not run.
    successes: dict[str, Json] = field(default_factory=dict)
    chord_error: BaseException | None = None

    def cluster_time(self) -> str:
        """Returns the cluster's time, so that timestamps from different machines can be compared."""
        now = datetime.fromtimestamp(time.monotonic() + self.clock_offset, timezone.utc)
        return now.isoformat(timespec="milliseconds").replace("+00:00", "Z")

    def is_retry(self, other: Message) -> bool:
        is_same_task = (other.id, other.task) == (self.message.id, self.message.task)
        return is_same_task and other.headers.get("retries", 0) > self.message.headers["retries"]


# A process runs one task at a time. The threads of that task must find it, too.
current: Delivery | None = None


def of_task(task_id: str) -> Delivery | None:
    return current if current and current.message.id == task_id else None
