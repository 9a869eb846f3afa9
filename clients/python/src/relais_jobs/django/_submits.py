"""Options for a single task of `django.tasks`, and submits that wait for the commit of a transaction."""

from __future__ import annotations

import copy
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, TypeVar

from django.db import transaction

from .. import options as job_options
from ..chains import Call, Chain
from ..lazy import snapshot
from ..options import Options
from ..schedule_types import Schedules, declared
from ..tasks import Task

if TYPE_CHECKING:
    from typing_extensions import Unpack

F = TypeVar("F", bound=Callable[..., Any])


def task_options(*, schedule: Schedules = (), **options: Unpack[Options]) -> Callable[[F], F]:
    """Gives a task of `django.tasks` the options of `app.task`. It stands below `@task`."""
    if options.keys() & {"queue", "priority"}:
        raise TypeError("Django sets the queue and the priority; write @task(queue_name=…, priority=…)")

    def mark(function: F) -> F:
        if hasattr(function, "enqueue") or isinstance(function, Task):
            raise TypeError("put @task_options below Django's @task; @app.task takes the options itself")

        vars(function).update(relais_options=job_options.check(options), relais_schedules=declared(schedule))
        return function

    return mark


def as_task(task: Any) -> Task[..., Any]:
    """Returns a task of `django.tasks` as one of Relais, which has `options`, `bind` and `map`."""
    from ._backend import RelaisBackend

    backend = task.get_backend()
    if not isinstance(backend, RelaisBackend):
        raise TypeError(f"the backend {task.backend!r} is no RelaisBackend; choose one with task.using(backend=…)")
    return backend.own_task(task)


def on_commit(work: Call[Any] | Chain, *, using: str | None = None) -> None:
    """Submits when the transaction of the database `using` commits, or at once outside a transaction."""
    if not isinstance(work, (Call, Chain)):
        raise TypeError(f"{work!r} is no call or chain; write on_commit(task.bind(…))")

    # A wrong call must raise while the transaction can still be rolled back.
    work.check()
    transaction.on_commit(work.submit, using=using)


def enqueue_on_commit(task: Any, /, *args: Any, **kwargs: Any) -> None:
    """Does the same for a task of `django.tasks`, with the arguments as they are now."""
    from ._backend import RelaisBackend

    backend = task.get_backend()
    if isinstance(backend, RelaisBackend):
        # A wrong argument raises here.
        backend.spec(task, args, kwargs)
        args, kwargs = snapshot((args, kwargs))
    else:
        args, kwargs = copy.deepcopy((args, kwargs))

    transaction.on_commit(lambda: task.enqueue(*args, **kwargs))
