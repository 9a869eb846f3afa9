"""Django integration: middleware for `app.task`, and a backend for `django.tasks`.

`relais-jobs worker relais_jobs.django:ALIAS` runs a backend's tasks. Module names in this package start with an
underscore so that they can't shadow an alias. Only the backend requires `django.tasks`, so it is imported on first use.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from ..django_middleware import Django, adopt
from ._startup import app_of_backend, prepare
from ._submits import as_task, enqueue_on_commit, on_commit, submit_in_transaction, task_options

if TYPE_CHECKING:
    from ._backend import RelaisBackend

__all__ = [
    "Django",
    "RelaisBackend",
    "adopt",
    "as_task",
    "enqueue_on_commit",
    "on_commit",
    "prepare",
    "submit_in_transaction",
    "task_options",
]


def __getattr__(name: str) -> Any:
    if name == "RelaisBackend":
        from ._backend import RelaisBackend

        return RelaisBackend

    if name.startswith("_"):
        raise AttributeError(name)
    return app_of_backend(name)
