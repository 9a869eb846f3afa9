"""Relais in a Django project: middleware for `app.task`, and a backend for `django.tasks`.

`relais-jobs worker relais_jobs.django:ALIAS` runs the tasks of a backend. The modules of this package begin with an
underscore, so that they hide no alias. Only the backend needs `django.tasks`, so it is imported at its first use.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from ..django_middleware import Django, adopt
from ._startup import app_of_backend, prepare
from ._submits import as_task, enqueue_on_commit, on_commit, task_options

if TYPE_CHECKING:
    from ._backend import RelaisBackend

__all__ = ["Django", "RelaisBackend", "adopt", "as_task", "enqueue_on_commit", "on_commit", "prepare", "task_options"]


def __getattr__(name: str) -> Any:
    if name == "RelaisBackend":
        from ._backend import RelaisBackend

        return RelaisBackend

    if name.startswith("_"):
        raise AttributeError(name)
    return app_of_backend(name)
