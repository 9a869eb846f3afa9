"""The cluster client, which also holds an application's tasks.

`Relais`, `Task` and `Call` share a module because their public types refer to each other: an app creates tasks, a task
creates calls, and `task.app` and `call.task` point back to them.
"""

from __future__ import annotations

import contextlib
import copy
import functools
import inspect
import logging
import os
import sys
import warnings
import weakref
from collections.abc import Callable, Coroutine, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import filterfalse
from pathlib import Path
from typing import TYPE_CHECKING, Any, Generic, ParamSpec, Protocol, TypeVar, overload
from urllib.parse import quote, urlencode

from . import options as job_options
from .conversion import Annotations, to_json
from .jobs import EmptyGroup, Group, Job, Run
from .lazy import snapshot
from .middleware import Middleware
from .options import Options
from .schedule_types import Schedule, Schedules, declared
from .settings import Settings
from .submits import new_key, submit_one
from .threads import in_thread
from .transport import HttpTransport, Transport
from .values import Json, encode, seconds

if TYPE_CHECKING:
    from typing_extensions import Self, Unpack

P = ParamSpec("P")
R = TypeVar("R")

DEFAULT_NAMESPACE = "default"
CELERY_NAMESPACE_LABEL = "celery_namespace"
# All clients of this process, so that a test can point them at its own node.
CLIENTS: weakref.WeakSet[Relais] = weakref.WeakSet()


class Decorator(Protocol):
    @overload
    def __call__(self, function: Callable[P, Coroutine[Any, Any, R]], /) -> CoroutineTask[P, R]: ...  # type: ignore[overload-overlap]
    @overload
    def __call__(self, function: Callable[P, R], /) -> PlainTask[P, R]: ...


class Relais:
    """A client for a Relais cluster. It connects on the first request.

    `addr` and `token` default to RELAIS_ADDR and RELAIS_TOKEN, or to the context saved by `relais login`. `ca` is the
    path to a CA certificate. If no node is available, requests are retried for `retry_for` seconds.

    `namespace` keeps the app's tasks apart from those of other apps and environments, and defaults to RELAIS_NAMESPACE.
    """

    def __init__(
        self,
        addr: str | Sequence[str] | None = None,
        token: str | None = None,
        *,
        ca: str | os.PathLike[str] | None = None,
        retry_for: float = 10,
        namespace: str | None = None,
    ) -> None:
        self.namespace = namespace or os.environ.get("RELAIS_NAMESPACE", "").strip() or DEFAULT_NAMESPACE
        # The queues that workers consume in addition to those in the tasks' decorators.
        self.other_queues: set[str] = set()
        self.tasks: dict[str, Task[..., Any]] = {}
        self.middleware: list[Middleware] = []
        self._start_hooks: list[Callable[[], Any]] = []
        self._stop_hooks: list[Callable[[], Any]] = []
        self.connect: Callable[[], HttpTransport] = lambda: HttpTransport(Settings.find(addr, token, ca), retry_for)
        CLIENTS.add(self)

    @functools.cached_property
    def transport(self) -> Transport:
        return self.connect()

    def use(self, middleware: Middleware) -> None:
        """Adds middleware. The first middleware that you add is the outermost."""
        if not isinstance(middleware, Middleware):
            raise TypeError(f"{middleware!r} is not a Middleware instance; use app.use(YourMiddleware())")
        self.middleware.append(middleware)

    def on_process_start(self, hook: Callable[[], R]) -> Callable[[], R]:
        """Registers a hook that each task process calls before it runs its first task. Use it as a decorator.

        An `async def` hook runs only in the process that runs coroutine tasks, on their event loop. Anything that the
        hook starts belongs to the process, not to a task.
        """
        self._start_hooks.append(hook)
        return hook

    def on_process_stop(self, hook: Callable[[], R]) -> Callable[[], R]:
        """Registers a sync or async hook to run when a task process exits. The last hook registered runs first."""
        self._stop_hooks.insert(0, hook)
        return hook

    def start_process(self) -> None:
        if "django.db" in sys.modules:
            from .django_middleware import adopt

            adopt(self)

        for middleware in self.middleware:
            middleware.process_started()
        for hook in filterfalse(inspect.iscoroutinefunction, self._start_hooks):
            hook()

        has_loop = any(isinstance(task, CoroutineTask) for task in self.tasks.values())
        if not has_loop and any(map(inspect.iscoroutinefunction, self._start_hooks + self._stop_hooks)):
            message = "async hooks won't run because this app has no async tasks; use plain functions instead"
            warnings.warn(message, stacklevel=1)

    async def start_loop(self) -> None:
        for hook in filter(inspect.iscoroutinefunction, self._start_hooks):
            await hook()

    async def stop_loop(self) -> None:
        for hook in filter(inspect.iscoroutinefunction, self._stop_hooks):
            with _logging_errors():
                await hook()

    def stop_process(self) -> None:
        for hook in filterfalse(inspect.iscoroutinefunction, self._stop_hooks):
            with _logging_errors():
                hook()
        for middleware in reversed(self.middleware):
            middleware.process_stopping()

    @overload
    def task(self, function: Callable[P, Coroutine[Any, Any, R]], /) -> CoroutineTask[P, R]: ...  # type: ignore[overload-overlap]
    @overload
    def task(self, function: Callable[P, R], /) -> PlainTask[P, R]: ...
    @overload
    def task(
        self, /, *, name: str | None = None, schedule: Schedules = (), **options: Unpack[Options]
    ) -> Decorator: ...

    def task(
        self,
        function: Callable[..., Any] | None = None,
        /,
        *,
        name: str | None = None,
        schedule: Schedules = (),
        **options: Unpack[Options],
    ) -> Any:
        """Registers a function as a task. `name` defaults to `module.function`."""

        def register(function: Callable[..., Any]) -> Task[..., Any]:
            if "key" in options:
                raise TypeError(
                    "setting `key` in the decorator would make all calls share one job; use task.options(key=...) "
                    "instead"
                )
            kind = CoroutineTask if inspect.iscoroutinefunction(function) else PlainTask
            task: Task[..., Any] = kind(self, function, name or name_of(function), options)
            task.schedules = declared(schedule)
            if task.name in self.tasks:
                _check_replacement(self.tasks[task.name], task)
            self.tasks[task.name] = task
            return task

        return register(function) if function else register

    def submit(self, spec: Mapping[str, Any], **options: Unpack[Options]) -> Job[Any]:
        """Submits a job from a spec in the HTTP API's format."""
        if "retry_on" in options:
            raise TypeError(
                "`retry_on` can only be set in the task decorator, because jobs can't store exception classes"
            )
        job = job_options.apply(options, self.in_namespace(spec))
        return Job(self.transport, submit_one(self.transport, self.middleware, job))

    def in_namespace(self, spec: Mapping[str, Any]) -> Json:
        """Returns a copy of a job spec. An external job gets the app's namespace, unless it has one."""
        needs_namespace = spec.get("kind") == "external" and self.namespace != DEFAULT_NAMESPACE
        return {"namespace": self.namespace, **spec} if needs_namespace else dict(spec)

    def call(
        self, name: str, args: Sequence[Any] = (), kwargs: Json | None = None, **options: Unpack[Options]
    ) -> Job[Any]:
        """Submits a task by name, without importing its code."""
        payload = to_json({"args": list(args), "kwargs": kwargs or {}}, "the call")
        return self.submit(
            {"kind": "external", "name": name, "requires": {"task": name}, "payload": payload}, **options
        )

    def command(self, command: Sequence[str], env: Json | None = None, **options: Unpack[Options]) -> Job[Any]:
        """Submits a command to run on a node. `command` is a list: the program, followed by its arguments."""
        if isinstance(command, str):
            raise TypeError("the command must be a list, such as ['sh', '-c', 'echo hello']")
        return self.submit({"kind": "exec", "payload": {"command": list(command), "env": env or {}}}, **options)

    def copy(self, source: str | Json, target: str | Json, mode: str = "copy", **options: Unpack[Options]) -> Job[Any]:
        """Submits a copy job.

        `source` and `target` each accept `connection:path`, an absolute path, a URL or a dict of API fields.
        """
        payload = {"from": _end_of_copy(source), "to": _end_of_copy(target), "mode": mode}
        return self.submit({"kind": "copy", "payload": payload}, **options)

    def run(self, workflow: str, params: Json | None = None, *, key: str | None = None) -> Run:
        """Starts a run of a deployed workflow."""
        path = f"workflows/{quote(workflow, safe='')}:run"
        body = encode({"params": to_json(params or {}, "params")})
        return Run(self.transport, self.transport.send("POST", path, body, key=key or new_key())["id"])

    def job(self, id: str) -> Job[Any]:
        """Returns a handle for an existing job, without contacting the cluster."""
        return Job(self.transport, id)


class Task(Generic[P, R]):
    """A function decorated with `app.task`."""

    def __init__(self, app: Relais, function: Callable[..., Any], name: str, options: Options) -> None:
        functools.update_wrapper(self, function, updated=())  # type: ignore[arg-type]
        self.app = app
        self.function = function
        self.name = name
        self.annotations = Annotations(function)
        self.schedules: list[Schedule] = []

        self._options = job_options.check(options)
        self.retry_on = job_options.retried_errors(options)
        self.soft_timeout = seconds(limit) if (limit := options.get("soft_timeout")) else None

        # Each import and each reload of a module makes a new spec.
        self._import = getattr(sys.modules.get(getattr(function, "__module__", "")), "__spec__", None)
        signature = inspect.signature(function, follow_wrapped=False)

        @functools.lru_cache
        def check_call(positional: int, *names: str) -> None:
            signature.bind(*range(positional), **dict.fromkeys(names))

        self._check_call = check_call
        # The function of a Django task is wrapped in one that accepts anything.
        called = getattr(function, "relais_called", function)
        self._signature = signature if called is function else inspect.signature(called, follow_wrapped=False)
        self.why_unfit = functools.lru_cache(self._why_unfit)

    def _why_unfit(self, positional: int, *names: str) -> str | None:
        """Says why the function can't be called with this many positional arguments and these keywords."""
        try:
            self._signature.bind(*range(positional), **dict.fromkeys(names))
        except TypeError as error:
            return str(error)
        return None

    @property
    def parameters(self) -> list[tuple[str, int, bool]]:
        """Describes the calls that the task accepts: each parameter's name, its kind, and whether it is required."""
        return [(one.name, int(one.kind), one.default is one.empty) for one in self._signature.parameters.values()]

    @property
    def queue(self) -> str:
        return str(self._options.get("fields", {}).get("queue") or self._options.get("queue") or "default")

    def __repr__(self) -> str:
        return f"<Task {self.name}>"

    def does_the_same(self, other: Task[..., Any]) -> bool:
        """Returns whether `other`, a task with the same name, is just another registration of this function."""
        if self.function is other.function or self._import is not other._import:
            return True
        return _state_of(self.function) == _state_of(other.function)

    def options(self, **options: Unpack[Options]) -> Self:
        """Returns a copy of the task with these options merged in."""
        if "retry_on" in options:
            raise TypeError(
                "`retry_on` can only be set in the task decorator, because jobs can't store exception classes"
            )

        changed = copy.copy(self)
        changed._options = job_options.merge(self._options, options)
        return changed

    def submit(self, *args: P.args, **kwargs: P.kwargs) -> Job[R]:
        """Submits the task with these arguments. Returns the job as soon as the cluster has stored it."""
        id = submit_one(self.app.transport, self.app.middleware, self.spec(args, kwargs))
        return Job(self.app.transport, id, self.annotations)

    def find(self, unique: str) -> Job[R] | None:
        """Returns the job of this task that currently holds a `unique` key."""
        query = urlencode({"unique_key": unique, "task": self.name, "namespace": self.app.namespace, "fields": "state"})
        jobs = self.app.transport.send("GET", f"jobs?{query}")["jobs"]
        return Job(self.app.transport, jobs[0]["id"], self.annotations) if jobs else None

    def bind(self, /, *args: Any, **kwargs: Any) -> Call[R]:
        """Returns a call to use in a chain or submit later. The call keeps its own copy of the arguments.
        """
        to_json(args, "args")
        to_json(kwargs, "kwargs")
        return Call(self, snapshot(args), snapshot(kwargs))

    async def asubmit(self, *args: P.args, **kwargs: P.kwargs) -> Job[R]:
        return await in_thread(lambda: self.submit(*args, **kwargs))

    def map(self, items: Iterable[Any]) -> Group[R]:
        """Submits one job per item, with the item as its only argument. Either all jobs are stored or none are."""
        self._check_call(1)
        inputs = [self._dump_item(item, index) for index, item in enumerate(items)]
        if not inputs:
            return EmptyGroup(self.app.transport, "")
        spec = self._spec({"map": True}) | {"array": {"inputs": inputs}}
        id = submit_one(self.app.transport, self.app.middleware, spec)
        return Group(self.app.transport, id, self.annotations)

    def _dump_item(self, item: Any, index: int) -> Any:
        try:
            return self.annotations.dump([item], {})[0][0]
        except TypeError as error:
            raise TypeError(f"items[{index}]: {error}") from None

    async def amap(self, items: Iterable[Any]) -> Group[R]:
        return await in_thread(lambda: self.map(items))

    def spec(self, args: Sequence[Any], kwargs: Json) -> Json:
        """Returns the job spec for a call, in the HTTP API's format."""
        self._check_call(len(args), *kwargs.keys())
        args, kwargs = self.annotations.dump(args, kwargs)
        return self._spec({"args": args, "kwargs": kwargs})

    def _spec(self, payload: Json) -> Json:
        if not self.does_the_same(self.app.tasks.get(self.name, self)):
            raise ValueError(
                f"a newer task is also named {self.name} and would run instead of this one; give each task a unique "
                "`name`"
            )

        job = {"kind": "external", "name": self.name, "requires": {"task": self.name}, "payload": payload}
        return job_options.apply(self._options, self.app.in_namespace(job))

    def as_failure_handler(self, failed: Json) -> Json:
        """Returns the follow-up job that calls this task after the final failure of the job `failed`."""
        self._check_call(1)
        payload = failed.get("payload")
        payload = payload if isinstance(payload, dict) else {}
        call = {"task": failed.get("name", ""), "args": payload.get("args", []), "kwargs": payload.get("kwargs", {})}

        job = self._spec({"failure": call}) | {"only_on_failure": True}
        if "on_complete" in job:
            raise TypeError(f"{self.name} is a failure handler, so it can't have an `on_failure` of its own")
        return job


class PlainTask(Task[P, R]):
    def __call__(self, *args: P.args, **kwargs: P.kwargs) -> R:
        """Calls the function directly, without submitting a job."""
        result: R = self.function(*args, **kwargs)
        return result


class CoroutineTask(Task[P, R]):
    def __call__(self, *args: P.args, **kwargs: P.kwargs) -> Coroutine[Any, Any, R]:
        """Calls the function directly, without submitting a job."""
        coroutine: Coroutine[Any, Any, R] = self.function(*args, **kwargs)
        return coroutine


@dataclass(frozen=True)
class Call(Generic[R]):
    """A task and its arguments, not yet submitted. Created by `task.bind`."""

    task: Task[..., R]
    args: tuple[Any, ...]
    kwargs: Json
    takes_input: bool = True

    def submit(self) -> Job[R]:
        return self.task.submit(*self.args, **self.kwargs)

    def check(self) -> None:
        """Validates the call without contacting the cluster. Raises an error if it is invalid."""
        self.task.spec(self.args, self.kwargs)

    def without_input(self) -> Call[R]:
        """Returns a call that still waits for its predecessor in a chain, but isn't passed the predecessor's result."""
        return replace(self, takes_input=False)


def name_of(function: Callable[..., Any]) -> str:
    """Returns the default task name, which is the same whether the module is run as a script or imported."""
    module = function.__module__
    if module in ("__main__", "__mp_main__"):
        main = sys.modules[module]
        module = main.__spec__.name if main.__spec__ else Path(getattr(main, "__file__", module)).stem
    return f"{module}.{function.__qualname__}"


def _state_of(function: Callable[..., Any]) -> list[object]:
    """Returns the state that distinguishes two functions created by the same `def`."""
    parts = ("__code__", "__closure__", "__defaults__", "__kwdefaults__", "__self__")
    return [getattr(function, part, None) for part in parts] if hasattr(function, "__code__") else [function]


@contextlib.contextmanager
def _logging_errors() -> Iterator[None]:
    """Logs errors instead of raising them, so that one failing hook doesn't stop the others from cleaning up."""
    try:
        yield
    except Exception:
        logging.getLogger("relais_jobs").exception("an on_process_stop hook failed")


def _check_replacement(old: Task[..., Any], new: Task[..., Any]) -> None:
    """Rejects duplicate names. A top-level function may be redefined, since workers also use its last definition."""
    path = name_of(new.function)
    if name_of(old.function) != path:
        raise ValueError(f"two tasks are named {new.name}; rename one of them")

    is_top_level = "<" not in path and not inspect.ismethod(new.function)
    if not is_top_level and not old.does_the_same(new):
        raise ValueError(
            f"two tasks are named {new.name}, so a worker could run the wrong one; give each a unique `name`, or use "
            "functools.wraps in their decorator"
        )


def _end_of_copy(end: str | Json) -> Json:
    if not isinstance(end, str):
        return end
    if end.startswith(("http://", "https://")):
        return {"url": end}
    connection, colon, path = end.partition(":")
    return {"connection": connection, "path": path} if colon and not end.startswith("/") else {"path": end}
