"""The `django.tasks` backend. It registers each Django task with a Relais app."""

from __future__ import annotations

import dataclasses
import functools
import sys
import threading
import uuid
from collections.abc import Callable, Sequence
from types import ModuleType
from typing import Any

from django.core.exceptions import ImproperlyConfigured
from django.utils import timezone
from django.utils.module_loading import import_string

from .. import options as job_options
from ..app import Relais
from ..django_middleware import Django, adopt
from ..errors import RequestRefused
from ..options import Options
from ..tasks import Task
from ..values import Json
from ._framework import BaseBackend, backends, base, exceptions, normalized, signals
from ._results import new_result, stored_fields, update
from ._signals import Signals, running_result

# A task that `using` sends to another backend has the name PATH:ALIAS. Under its plain name, the workers of that backend
# would take all jobs of the task.
ALIAS_MARK = ":"

# Django has a backend for each thread. They share the client and its tasks.
_apps: dict[str, Relais] = {}
_registering = threading.RLock()
# The task that `@task` has made of each function.
_definitions: dict[Callable[..., Any], Any] = {}


class RelaisBackend(BaseBackend):  # type: ignore[misc]
    """A `django.tasks` backend that runs tasks on Relais.

    OPTIONS accepts either `app` or the client settings `addr`, `token`, `ca` and `namespace`. It also accepts job
    options, such as `retries`, which apply to all of the backend's tasks.
    """

    supports_defer = True
    supports_async_task = True
    supports_get_result = True
    supports_priority = True

    def __init__(self, alias: str, params: Json) -> None:
        super().__init__(alias, params)
        options: Any = dict(self.options)
        client = {name: options.pop(name) for name in ("addr", "token", "ca", "namespace") if name in options}

        app = import_string(options.pop("app")) if "app" in options else _apps.setdefault(alias, Relais(**client))
        if not isinstance(app, Relais):
            raise ImproperlyConfigured(
                f"the `app` option of backend {alias!r} must be the import path of a Relais instance, such as "
                "mysite.jobs.app"
            )
        if client and "app" in self.options:
            raise ImproperlyConfigured(f"backend {alias!r} sets `app`, so pass {', '.join(client)} to that app instead")

        self.app: Relais = app
        self.job_options: Options = options
        # `using` can send any task to any of the backend's queues.
        app.other_queues.update(self.queues)
        _add_middleware(app)

    def validate_task(self, task: Any) -> None:
        """Django calls this method whenever a task is defined. The worker relies on those calls to discover tasks."""
        super().validate_task(task)
        self.register(_definition(task), task.module_path)

    def register(self, task: Any, name: str) -> Task[..., Any]:
        with _registering:
            if name not in self.app.tasks:
                is_original = name == task.module_path and task.backend == self.alias
                schedules = getattr(task.func, "relais_schedules", ()) if is_original else ()
                self.app.task(name=name, schedule=schedules, **self._options_of(task))(_function_of(task))
            return self.app.tasks[name]

    def own_task(self, task: Any) -> Task[..., Any]:
        """Returns the corresponding Relais task, with any overrides from `using` applied."""
        self.validate_task(task)
        defined = _definition(task)
        name = task.module_path if defined.backend == self.alias else _name_for(task, self.alias)

        options = self._options_of(task)
        options.pop("retry_on", None)
        if start := task.run_after:
            options["run_at"] = start if timezone.is_aware(start) else timezone.make_aware(start)
        return self.register(defined, name).options(**options)

    def spec(self, task: Any, args: Sequence[Any], kwargs: Json) -> Json:
        args = [normalized(value) for value in args]
        kwargs = {name: normalized(value) for name, value in kwargs.items()}
        return self.own_task(task).spec(args, kwargs)

    def enqueue(self, task: Any, args: Sequence[Any], kwargs: Json) -> Any:
        spec = self.spec(task, args, kwargs)
        job = self.app.submit(spec)

        result = new_result(task, job.id, spec["payload"]["args"], spec["payload"]["kwargs"])
        update(result, backend=self.alias, enqueued_at=timezone.now())
        signals.task_enqueued.send(type(self), task_result=result)
        return result

    def get_result(self, result_id: str) -> Any:
        try:
            job = self.app.job(str(uuid.UUID(str(result_id)))).info()
            task = import_string(job["requires"]["task"].partition(ALIAS_MARK)[0])
        except (ValueError, KeyError, ImportError, RequestRefused) as error:
            if isinstance(error, RequestRefused) and error.status != 404:
                raise
            raise exceptions.TaskResultDoesNotExist(result_id) from None
        if not isinstance(task, base.Task):
            raise exceptions.TaskResultDoesNotExist(result_id)

        # `refresh` asks the backend of the result's task.
        task = _moved(task, self.alias)
        result = new_result(task, job["id"], job["payload"].get("args", []), job["payload"].get("kwargs", {}))
        update(result, **stored_fields(self.app, job))
        return result

    def _options_of(self, task: Any) -> Options:
        own: Options = getattr(task.func, "relais_options", Options())
        shared = self.job_options.copy()
        if own.get("at_most_once"):
            shared.pop("retries", None)
            shared.pop("retry_on", None)

        options = job_options.merge(shared, own)
        options["queue"] = task.queue_name
        options["priority"] = (task.priority + 100) // 2
        return options


def relais_backends() -> list[RelaisBackend]:
    return [backend for backend in backends.all() if isinstance(backend, RelaisBackend)]


def register_for_other_backends() -> None:
    """Registers every task with the other Relais backends.

    Any process can call `using(backend=…)` on any task, even a task that no Relais backend has seen yet.
    """
    if len(backends.settings) == 1:
        return

    for module in list(sys.modules.values()):
        for task in _tasks_in(module):
            _definition(task)

    for task in list(_definitions.values()):
        home = task.get_backend()
        for backend in relais_backends():
            if backend is home:
                continue

            name = _name_for(task, backend.alias)
            moved = _moved(task, backend.alias)
            backend.register(moved, name)
            # A second backend may only be a set of options, and have no workers of its own.
            if isinstance(home, RelaisBackend):
                home.app.tasks.setdefault(name, backend.app.tasks[name])


def _add_middleware(app: Relais) -> None:
    with _registering:
        if not any(isinstance(middleware, Signals) for middleware in app.middleware):
            adopt(app)
            app.middleware.insert(0, Signals(app))
            # The receivers of the signals need working connections, too.
            app.middleware.sort(key=lambda middleware: not isinstance(middleware, Django))


def _function_of(task: Any) -> Callable[..., Any]:
    """Returns a plain function that runs the task and has the same annotations."""

    def run(*args: Any, **kwargs: Any) -> Any:
        context = [base.TaskContext(task_result=running_result.get())] if task.takes_context else []
        return normalized(task.call(*context, *args, **kwargs))

    as_called = functools.partial(task.func, None) if task.takes_context else task.func
    as_called.__module__ = task.func.__module__
    vars(run).update(__wrapped__=as_called, relais_called=as_called, django_task=task)
    return run


def _definition(task: Any) -> Any:
    if task.func not in _definitions:
        in_module = _tasks_in(sys.modules.get(task.func.__module__))
        # While `@task` runs, the module does not have the task yet.
        _definitions[task.func] = next((other for other in in_module if other.func is task.func), task)
    return _definitions[task.func]


def _tasks_in(module: ModuleType | None) -> list[Any]:
    values = list(getattr(module, "__dict__", {}).values())
    # `isinstance` would evaluate lazy objects.
    return [value for value in values if issubclass(type(value), base.Task)]


def _name_for(task: Any, alias: str) -> str:
    return f"{task.module_path}{ALIAS_MARK}{alias}"


def _moved(task: Any, alias: str) -> Any:
    """Copies a task to another backend. Unlike `using`, skips validation, as that backend may lack the task's queue."""
    moved = object.__new__(type(task))
    fields = {field.name: getattr(task, field.name) for field in dataclasses.fields(task)}
    update(moved, **(fields | {"backend": alias}))
    return moved
