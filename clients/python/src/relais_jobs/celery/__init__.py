"""Runs Celery applications on Relais.

    task.delay() ─► Transport ─► a job ─► worker ─► Celery's tracer ─► the attempt's final report and result
    result.get() ─► Backend ───► the jobs that have the task's id as a label

Celery still provides tasks, signals, serializers and canvas. Relais replaces the broker, the process pool and beat.
"""

from . import scheduled  # noqa: F401 - it listens for the start of `celery beat`
from .backend import Backend
from .transport import Transport

__all__ = ["Backend", "Transport"]
