"""Per-task options for `django.tasks`, and helpers that tie a task to a transaction."""

from __future__ import annotations

import copy
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, TypeVar

from django.db import DatabaseError, transaction

from .. import options as job_options
from .. import outbox
from ..chains import Call, Chain
from ..lazy import snapshot
from ..options import Options
from ..schedule_types import Schedules, declared
from ..tasks import Task

if TYPE_CHECKING:
    from typing_extensions import Unpack

F = TypeVar("F", bound=Callable[..., Any])


def task_options(*, schedule: Schedules = (), **options: Unpack[Options]) -> Callable[[F], F]:
    """Applies `app.task` options to a `django.tasks` task. Place this decorator below `@task`."""
    if options.keys() & {"queue", "priority"}:
        raise TypeError("Django controls the queue and priority; set them with @task(queue_name=…, priority=…)")

    def mark(function: F) -> F:
        if hasattr(function, "enqueue") or isinstance(function, Task):
            raise TypeError("put @task_options below Django's @task; with @app.task, pass the options directly")

        vars(function).update(relais_options=job_options.check(options), relais_schedules=declared(schedule))
        return function

    return mark


def as_task(task: Any) -> Task[..., Any]:
    """Converts a `django.tasks` task to a Relais task, which supports `options`, `bind` and `map`."""
    from ._backend import RelaisBackend

    backend = task.get_backend()
    if not isinstance(backend, RelaisBackend):
        raise TypeError(f"backend {task.backend!r} is not a RelaisBackend; select one with task.using(backend=…)")
    return backend.own_task(task)


def on_commit(work: Call[Any] | Chain, *, using: str | None = None) -> None:
    """Submits `work` when the transaction on database `using` commits, or immediately if there is no transaction."""
    if not isinstance(work, (Call, Chain)):
        raise TypeError(f"{work!r} is not a call or a chain; use on_commit(task.bind(…))")

    # A wrong call must raise while the transaction can still be rolled back.
    work.check()
    transaction.on_commit(work.submit, using=using)


def submit_in_transaction(call: Call[Any], *, using: str | None = None, table: str = outbox.TABLE) -> None:
    """Stores a call in the outbox of database `using`. It becomes a job if, and only if, the transaction commits."""
    row = outbox.Row(call)
    if row.is_in_test:
        transaction.on_commit(row.submit_in_test, using=using)
        return

    connection = transaction.get_connection(using)
    quoted = ".".join(map(connection.ops.quote_name, table.split(".")))
    try:
        with connection.cursor() as cursor:
            cursor.execute(f"INSERT INTO {quoted} (id, job) VALUES (%s, %s)", (row.id, row.job))
    except DatabaseError as error:
        outbox.explain_missing_table(error, table)
        raise


def enqueue_on_commit(task: Any, /, *args: Any, **kwargs: Any) -> None:
    """Enqueues a `django.tasks` task when the transaction commits. The arguments are copied immediately."""
    from ._backend import RelaisBackend

    backend = task.get_backend()
    if isinstance(backend, RelaisBackend):
        # A wrong argument raises here.
        backend.spec(task, args, kwargs)
        args, kwargs = snapshot((args, kwargs))
    else:
        args, kwargs = copy.deepcopy((args, kwargs))

    transaction.on_commit(lambda: task.enqueue(*args, **kwargs))
