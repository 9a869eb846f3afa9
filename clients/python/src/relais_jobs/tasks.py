"""A function that workers run."""

from __future__ import annotations

import copy
import functools
import inspect
import sys
from collections.abc import Callable, Coroutine, Iterable, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any, Generic, ParamSpec, TypeVar

from . import options as job_options
from .chains import Call
from .conversion import Annotations, to_json
from .jobs import EmptyGroup, Group, Job
from .lazy import snapshot
from .options import Options
from .schedule_types import Schedule
from .submits import submit_one
from .threads import in_thread
from .values import Json, seconds

if TYPE_CHECKING:
    from typing_extensions import Self, Unpack

    from .app import Relais

P = ParamSpec("P")
R = TypeVar("R")


def name_of(function: Callable[..., Any]) -> str:
    """Returns the same name in a script as in the worker that imports it."""
    module = function.__module__
    if module in ("__main__", "__mp_main__"):
        main = sys.modules[module]
        module = main.__spec__.name if main.__spec__ else Path(getattr(main, "__file__", module)).stem
    return f"{module}.{function.__qualname__}"


def _state_of(function: Callable[..., Any]) -> list[object]:
    """Returns what tells apart two functions that one `def` has made."""
    parts = ("__code__", "__closure__", "__defaults__", "__kwdefaults__", "__self__")
    return [getattr(function, part, None) for part in parts] if hasattr(function, "__code__") else [function]


class Task(Generic[P, R]):
    """A function with the decorator `app.task`."""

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

    def __repr__(self) -> str:
        return f"<Task {self.name}>"

    def does_the_same(self, other: Task[..., Any]) -> bool:
        """Returns whether a task of the same name is this function again."""
        if self.function is other.function or self._import is not other._import:
            return True
        return _state_of(self.function) == _state_of(other.function)

    def options(self, **options: Unpack[Options]) -> Self:
        """Returns the task with further options."""
        if "retry_on" in options:
            raise TypeError("a job can't carry classes, so only the decorator takes `retry_on`")

        changed = copy.copy(self)
        changed._options = job_options.merge(self._options, options)
        return changed

    def submit(self, *args: P.args, **kwargs: P.kwargs) -> Job[R]:
        """Returns when the cluster has stored the job."""
        id = submit_one(self.app.transport, self.app.middleware, self.spec(args, kwargs))
        return Job(self.app.transport, id, self.annotations)

    def bind(self, /, *args: Any, **kwargs: Any) -> Call[R]:
        """Returns a call for a chain, or for a later submit. It has the arguments as they are now."""
        to_json(args, "args")
        to_json(kwargs, "kwargs")
        return Call(self, snapshot(args), snapshot(kwargs))

    async def asubmit(self, *args: P.args, **kwargs: P.kwargs) -> Job[R]:
        return await in_thread(lambda: self.submit(*args, **kwargs))

    def map(self, items: Iterable[Any]) -> Group[R]:
        """Submits one job for each item, which is its only argument. The cluster stores all of them or none."""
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
        """Returns the job for a call, in the form of the HTTP API."""
        self._check_call(len(args), *kwargs.keys())
        args, kwargs = self.annotations.dump(args, kwargs)
        return self._spec({"args": args, "kwargs": kwargs})

    def _spec(self, payload: Json) -> Json:
        if not self.does_the_same(self.app.tasks.get(self.name, self)):
            raise ValueError(f"a later function has taken the name {self.name}, and would run; give each task a `name`")

        job = {"kind": "external", "name": self.name, "requires": {"task": self.name}, "payload": payload}
        return job_options.apply(self._options, job)


class PlainTask(Task[P, R]):
    def __call__(self, *args: P.args, **kwargs: P.kwargs) -> R:
        """Calls the function here."""
        result: R = self.function(*args, **kwargs)
        return result


class CoroutineTask(Task[P, R]):
    def __call__(self, *args: P.args, **kwargs: P.kwargs) -> Coroutine[Any, Any, R]:
        """Calls the function here."""
        coroutine: Coroutine[Any, Any, R] = self.function(*args, **kwargs)
        return coroutine
