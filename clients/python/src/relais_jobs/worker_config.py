"""A worker's startup settings."""

from __future__ import annotations

import os
from dataclasses import dataclass, field


@dataclass(frozen=True)
class Config:
    app: str
    concurrency: int | None
    queues: list[str]
    labels: dict[str, str]
    name: str
    # In seconds.
    lease: float
    grace: float
    # A process is replaced after so many tasks, or when it has more bytes than this after a task.
    max_tasks: int | None = None
    max_memory: int | None = None
    # The import of the app may change the current folder.
    folder: str = field(default_factory=os.getcwd)
    # Whether the processes for tasks are forks of the loaded app. Otherwise each imports it.
    preload: bool = False
    is_celery: bool = False
    # The flags of `celery worker`.
    excluded_queues: list[str] = field(default_factory=list)
    log_level: str = "INFO"
    time_limit: float | None = None
    soft_time_limit: float | None = None


def usable_cores() -> int:
    return len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count() or 1
