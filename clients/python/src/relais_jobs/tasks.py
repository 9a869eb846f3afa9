"""A function that workers run."""

from __future__ import annotations

import copy
import functools
import inspect
import sys
from collections.abc import Callable, Coroutine, Iterable
from pathlib import Path
from typing import TYPE_CHECKING, Any, Generic, ParamSpec, TypeVar

from . import options as job_options
from .jobs import EmptyGroup, Group, Job
from .options import Options
from .threads import in_thread
from .values import Json, check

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


class Task(Generic[P, R]):
    """A function with the decorator `app.task`."""

    def __init__(self, app: Relais, function: Callable[..., Any], name: str, options: Options) -> None:
        functools.update_wrapper(self, function, updated=())  # type: ignore[arg-type]
        self.app, self.function, self.name = app, function, name
        self._options, signature = job_options.check(options), inspect.signature(function, follow_wrapped=False)

        @functools.lru_cache
        def check_call(positional: int, *names: str) -> None:
            signature.bind(*range(positional), **dict.fromkeys(names))

        self._check_call = check_call

    def __repr__(self) -> str:
        return f"<Task {self.name}>"

    def options(self, **options: Unpack[Options]) -> Self:
        """Returns the task with other options."""
        changed = copy.copy(self)
        changed._options = self._options | job_options.check(options)
        return changed

    def submit(self, *args: P.args, **kwargs: P.kwargs) -> Job[R]:
        """Returns when the cluster has stored the job."""
        self._check_call(len(args), *kwargs.keys())
        check(args, "args")
        check(kwargs, "kwargs")
        return self.app.submit(self._spec({"args": args, "kwargs": kwargs}), **self._options)

    async def asubmit(self, *args: P.args, **kwargs: P.kwargs) -> Job[R]:
        return await in_thread(lambda: self.submit(*args, **kwargs))

    def map(self, items: Iterable[Any]) -> Group[R]:
        """Submits one job for each item, which is its only argument. The cluster stores all of them or none."""
        inputs = list(items)
        self._check_call(1)
        check(inputs, "items")
        if not inputs:
            return EmptyGroup(self.app.transport, "")
        spec = self._spec({"map": True}) | {"array": {"inputs": inputs}}
        return Group(self.app.transport, self.app.submit(spec, **self._options).id)

    async def amap(self, items: Iterable[Any]) -> Group[R]:
        return await in_thread(lambda: self.map(items))

    def _spec(self, payload: Json) -> Json:
        return {"kind": "external", "name": self.name, "requires": {"task": self.name}, "payload": payload}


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
